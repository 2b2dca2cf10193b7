// A library to preload that makes pages PAGE_BYTES large. Only the programs whose path contains
// BUILT_IN see that: the allocator of rustc, for one, refuses a page size that it does not expect.
#include <limits.h>
#include <string.h>
#include <unistd.h>

static int is_built_here;

__attribute__((constructor)) static void find_program(void) {
    char path[PATH_MAX] = "";
    if (readlink("/proc/self/exe", path, sizeof path - 1) > 0)
        is_built_here = strstr(path, BUILT_IN) != NULL;
}

long sysconf(int name) {
    return is_built_here && name == _SC_PAGESIZE ? PAGE_BYTES : __sysconf(name);
}
