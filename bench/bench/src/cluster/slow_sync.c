/* slow-sync FILE PROGRAM [ARGUMENT...]: becomes PROGRAM, whose calls of fsync and fdatasync each
 * wait for DELAY_US microseconds while FILE exists. See seccomp_unotify(2); needs Linux 5.5. */
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static int listener;

static void resume(__u64 call) {
    struct seccomp_notif_resp response = {.id = call, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
    /* This fails if a signal has interrupted the call, which the program then repeats. */
    ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
}

static void *resume_later(void *call) {
    usleep(DELAY_US);
    resume(*(__u64 *)call);
    free(call);
    return NULL;
}

/* Each delayed call gets a thread, so that concurrent calls do not wait for each other. */
static void delay(__u64 call) {
    pthread_t thread;
    __u64 *copy = malloc(sizeof call);
    if (!copy) err(1, "malloc");
    *copy = call;
    if (pthread_create(&thread, NULL, resume_later, copy)) errx(1, "cannot start a thread");
    pthread_detach(thread);
}

static void supervise(pid_t program, const char *file) {
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    while (getppid() == program) {
        struct seccomp_notif call = {0};
        if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, &call) < 0) {
            if (errno != EINTR && errno != ENOENT) err(1, "cannot receive a call");
        } else if (access(file, F_OK) == 0) {
            delay(call.id);
        } else {
            resume(call.id);
        }
    }
    exit(0);
}

int main(int count, char **arguments) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {.len = sizeof rules / sizeof *rules, .filter = rules};
    if (count < 3) errx(2, "usage: slow-sync FILE PROGRAM [ARGUMENT...]");
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    listener =
        syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    if (listener < 0) err(1, "cannot install a seccomp filter");
    /* The child supervises, so that the program keeps the process id that its parent knows. */
    pid_t program = getpid();
    pid_t child = fork();
    if (child < 0) err(1, "fork");
    if (child == 0) supervise(program, arguments[1]);
    execvp(arguments[2], arguments + 2);
    err(1, "cannot run %s", arguments[2]);
}
