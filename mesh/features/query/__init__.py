"""Lists, search, SQL, reports and export."""
