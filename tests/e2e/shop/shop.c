/* The shop's program. It knows nothing of raftsafe, reads API_KEY at startup, and reports it (applications/starts.py).
 *
 *   shop web      serves /checkout, which pays at the provider, and other pages, which do not use the key
 *   shop worker   pays every few seconds. It has no port, and survives a rejected key.
 *   shop once     pays once, and fails if that does
 *
 * It is written in C so that a hundred pods fit on two CPUs.
 */
#include <arpa/inet.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

enum { PORT = 8080, DRAIN_SECONDS = 5, WORK_SECONDS = 5 };
enum { OK = 200, KEY_REJECTED = 500, PROVIDER_DOWN = 503 };

static void drain(int number) { alarm(DRAIN_SECONDS); }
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

static int pay(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(variable("PROVIDER_PORT")))};
    inet_pton(AF_INET, variable("PROVIDER_HOST"), &address.sin_addr);
    int provider = socket(AF_INET, SOCK_STREAM, 0);
    char answer[256] = "";
    if (!connect(provider, (struct sockaddr *)&address, sizeof address)) {
        dprintf(provider, "GET /%s HTTP/1.0\r\nX-Key: %s\r\n\r\n", variable("NAMESPACE"), variable("API_KEY"));
        recv(provider, answer, sizeof answer - 1, 0);
    }
    close(provider);
    int status;
    if (sscanf(answer, "HTTP/%*s %d", &status) != 1) return PROVIDER_DOWN;
    return status == OK ? OK : KEY_REJECTED;
}

static void respond(int client) {
    char request[4096] = "";
    struct timeval patience = {.tv_sec = 4};
    setsockopt(client, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
    if (read(client, request, sizeof request - 1) <= 0) return;
    int status = strstr(request, "GET /checkout ") ? pay() : OK;
    dprintf(client, "HTTP/1.0 %d Shop\r\nContent-Length: 0\r\n\r\n", status);
}

static int serve(void) {
    /* After SIGTERM, it serves until its Service has dropped it. No signal may interrupt a request. */
    signal(SIGTERM, drain);
    signal(SIGALRM, end);
    sigset_t signals;
    sigfillset(&signals);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) return 2;
    for (;;) {
        int client = accept(listener, NULL, NULL);
        sigprocmask(SIG_BLOCK, &signals, NULL);
        respond(client);
        close(client);
        sigprocmask(SIG_UNBLOCK, &signals, NULL);
    }
}

static int work(void) {
    signal(SIGTERM, end);
    for (;;) {
        pay();
        sleep(WORK_SECONDS);
    }
}

int main(int count, char **arguments) {
    if (count != 2) return 2;
    signal(SIGPIPE, SIG_IGN);
    report_start();
    if (!strcmp(arguments[1], "web")) return serve();
    if (!strcmp(arguments[1], "worker")) return work();
    return pay() != OK;
}
