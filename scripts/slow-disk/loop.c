// Adds a loop device and prints its number, or removes it again. A device keeps its queue settings
// when it is detached, so borrowing one of the system's could leave the next user without flushes.
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/loop.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

// High numbers, because other programs take the lowest free device.
enum { FIRST_NUMBER = 200, LAST_NUMBER = 255 };

static int add_device(int control) {
    for (int number = FIRST_NUMBER; number <= LAST_NUMBER; number++) {
        if (ioctl(control, LOOP_CTL_ADD, number) >= 0)
            return number;
    }
    err(1, "cannot add a loop device");
}

// The kernel detaches a device in the background, so this tries for five seconds.
static void remove_device(int control, int number) {
    for (int attempt = 1; ioctl(control, LOOP_CTL_REMOVE, number) < 0; attempt++) {
        if (errno != EBUSY || attempt == 50)
            err(1, "cannot remove /dev/loop%d", number);
        usleep(100000);
    }
}

int main(int argc, char **argv) {
    int control = open("/dev/loop-control", O_RDWR);
    if (control < 0)
        err(1, "/dev/loop-control");
    if (argc == 2 && strcmp(argv[1], "add") == 0)
        printf("%d\n", add_device(control));
    else if (argc == 3 && strcmp(argv[1], "remove") == 0)
        remove_device(control, atoi(argv[2]));
    else
        errx(2, "usage: loop add | loop remove NUMBER");
    return 0;
}
