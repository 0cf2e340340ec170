/* Preloaded, this makes SQLite keep `-wal` and `-shm` after the last connection, as Apple's does. */
#include <dlfcn.h>

#define SQLITE_FCNTL_PERSIST_WAL 10

int sqlite3_open_v2(const char *name, void **db, int flags, const char *vfs) {
    void *library = dlopen("libsqlite3.so.0", RTLD_LAZY);
    int (*open)(const char *, void **, int, const char *) = dlsym(library, "sqlite3_open_v2");
    int (*control)(void *, const char *, int, void *) = dlsym(library, "sqlite3_file_control");
    int code = open(name, db, flags, vfs), on = 1;
    if (code == 0) control(*db, "main", SQLITE_FCNTL_PERSIST_WAL, &on);
    return code;
}
