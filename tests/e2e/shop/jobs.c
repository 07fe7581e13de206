/* The shop's background jobs. The program knows nothing of raftsafe, reads API_KEY at startup, and reports it
 * (applications/starts.py).
 *
 *   shop worker   pays every few seconds. It has no port, and survives a rejected key.
 *   shop once     pays once, and fails if that does
 *
 * It is written in C to leave the two CPUs to the web servers and the sidecars.
 */
#include <arpa/inet.h>
#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { WORK_SECONDS = 5, OK = 200 };

static void end(int number) { _exit(0); }

static const char *variable(const char *name) {
    const char *value = getenv(name);
    if (!value) {
        fprintf(stderr, "%s is not set\n", name);
        exit(2);
    }
    return value;
}

static void report_start(void) {
    char path[256];
    snprintf(path, sizeof path, "/starts/%s/log", variable("NAMESPACE"));
    int log = open(path, O_WRONLY | O_APPEND | O_CREAT, 0666);
    if (dprintf(log, "%s %s %s\n", variable("POD_UID"), variable("WORKLOAD"), variable("API_KEY")) < 0) exit(2);
    close(log);
}

static bool pay(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(variable("PROVIDER_PORT")))};
    inet_pton(AF_INET, variable("PROVIDER_HOST"), &address.sin_addr);
    int provider = socket(AF_INET, SOCK_STREAM, 0);
    char answer[256] = "";
    if (!connect(provider, (struct sockaddr *)&address, sizeof address)) {
        const char *request = "GET /%s/%s HTTP/1.0\r\nX-Key: %s\r\n\r\n";
        dprintf(provider, request, variable("NAMESPACE"), variable("WORKLOAD"), variable("API_KEY"));
        recv(provider, answer, sizeof answer - 1, 0);
    }
    close(provider);
    int status;
    return sscanf(answer, "HTTP/%*s %d", &status) == 1 && status == OK;
}

static int work(void) {
    /* SIGTERM ends the worker between two jobs. */
    signal(SIGTERM, end);
    sigset_t signals;
    sigfillset(&signals);
    for (;;) {
        sigprocmask(SIG_BLOCK, &signals, NULL);
        pay();
        sigprocmask(SIG_UNBLOCK, &signals, NULL);
        sleep(WORK_SECONDS);
    }
}

int main(int count, char **arguments) {
    if (count != 2) return 2;
    signal(SIGPIPE, SIG_IGN);
    report_start();
    if (!strcmp(arguments[1], "worker")) return work();
    return !pay();
}
