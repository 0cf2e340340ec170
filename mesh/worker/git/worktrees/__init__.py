"""Creating and preparing the folders in which agents and checks run."""
