// Runs a program as a container does by default: io_uring, mounts and new namespaces are denied.
// Root also becomes the user nobody.
#include <errno.h>
#include <grp.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#define NOBODY 65534
#define DENY(call)                                   \
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, call, 0, 1), \
    BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ERRNO | EPERM)

static void fail(const char *step) {
    perror(step);
    exit(2);
}

int main(int count, char **arguments) {
    if (count < 2) {
        fputs("usage: container PROGRAM [ARGUMENT...]\n", stderr);
        return 2;
    }
    // tests/repo opens no log, and calls cargo, which may be in root's home directory.
    if (geteuid() == 0 && !strstr(arguments[1], "/out/repo-")) {
        if (setgroups(0, NULL) || setgid(NOBODY) || setuid(NOBODY))
            fail("cannot become the user nobody");
    }
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        DENY(SYS_io_uring_setup),
        DENY(SYS_io_uring_enter),
        DENY(SYS_io_uring_register),
        DENY(SYS_mount),
        DENY(SYS_unshare),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1L, 0L, 0L, 0L) ||
        prctl(PR_SET_SECCOMP, (long)SECCOMP_MODE_FILTER, &filter))
        fail("cannot install a seccomp filter");
    execvp(arguments[1], arguments + 1);
    fail(arguments[1]);
}
