/* The shop's program. It reads API_KEY at startup, and reports it (applications/starts.py).
 *
 *   shop web      pays for each request to /checkout. Its other paths do not use the key.
 *   shop worker   pays every few seconds. It has no port, and survives a rejected key.
 *   shop once     pays once, and fails if that does
 *   shop check    is the init container of docs/canary.md: it pays once if the key is on trial
 *   shop ledger   takes the provider's place, and accepts only its own key
 *   shop idle     does nothing, and needs no key
 *
 * It is written in C to leave the two CPUs to Kubernetes and the sidecars.
 */
#include <arpa/inet.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WORK_SECONDS = 5, WEB_PORT = 8080 };
enum { NO_ANSWER = 0, OK = 200, UNAUTHORIZED = 401, KEY_REJECTED = 500, PROVIDER_DOWN = 503 };

static char key[256];
static volatile sig_atomic_t is_stopping;

static void stop(int number) { is_stopping = true; }

static const char *variable(const char *name) {
    const char *value = getenv(name);
    if (!value) {
        fprintf(stderr, "%s is not set\n", name);
        exit(2);
    }
    return value;
}

/* If a second secret supplies API_KEY_END, the provider accepts only the matching pair. */
static void read_key(void) {
    const char *end = getenv("API_KEY_END");
    snprintf(key, sizeof key, "%s%s%s", variable("API_KEY"), end ? "-" : "", end ? end : "");
}

static void report_start(void) {
    char path[256];
    snprintf(path, sizeof path, "/starts/%s/log", variable("NAMESPACE"));
    int log = open(path, O_WRONLY | O_APPEND | O_CREAT, 0666);
    if (dprintf(log, "%s %s %s\n", variable("POD_UID"), variable("WORKLOAD"), key) < 0) exit(2);
    close(log);
}

/* Returns the status of the provider's answer. */
static int pay(const char *caller) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(variable("PROVIDER_PORT")))};
    inet_pton(AF_INET, variable("PROVIDER_HOST"), &address.sin_addr);
    int provider = socket(AF_INET, SOCK_STREAM, 0);
    char answer[256] = "";
    if (!connect(provider, (struct sockaddr *)&address, sizeof address)) {
        dprintf(provider, "GET /%s/%s HTTP/1.0\r\nX-Key: %s\r\n\r\n", variable("NAMESPACE"), caller, key);
        recv(provider, answer, sizeof answer - 1, 0);
    }
    close(provider);
    int status;
    return sscanf(answer, "HTTP/%*s %d", &status) == 1 ? status : NO_ANSWER;
}

static int web_status(const char *request) {
    if (!strstr(request, " /checkout ")) return OK;
    int status = pay("web");
    if (status == NO_ANSWER) return PROVIDER_DOWN;
    return status == OK ? OK : KEY_REJECTED;
}

static int ledger_status(const char *request) {
    char header[sizeof key + 16];
    snprintf(header, sizeof header, "X-Key: %s\r\n", key);
    return strstr(request, header) ? OK : UNAUTHORIZED;
}

static void answer(int client, int (*status_of)(const char *)) {
    char request[4096] = "";
    size_t length = 0;
    while (!strstr(request, "\r\n\r\n")) {
        ssize_t count = recv(client, request + length, sizeof request - 1 - length, 0);
        if (count <= 0) return;
        length += count;
    }
    dprintf(client, "HTTP/1.0 %d Status\r\nContent-Length: 0\r\n\r\n", status_of(request));
}

/* Each request gets a process, because it may wait for the provider. After SIGTERM, those processes finish. */
static int serve(int port, int (*status_of)(const char *)) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port)};
    struct pollfd listener = {.fd = socket(AF_INET, SOCK_STREAM, 0), .events = POLLIN};
    if (bind(listener.fd, (struct sockaddr *)&address, sizeof address) || listen(listener.fd, 128)) return 2;
    sleep(atoi(variable("WARM_UP_SECONDS")));
    signal(SIGCHLD, SIG_IGN);
    while (!is_stopping) {
        if (poll(&listener, 1, 1000) <= 0) continue;
        int client = accept(listener.fd, NULL, NULL);
        if (!fork()) {
            close(listener.fd);
            answer(client, status_of);
            _exit(0);
        }
        close(client);
    }
    close(listener.fd);
    wait(NULL); /* with SIGCHLD ignored, this waits for all children */
    return 0;
}

/* SIGTERM ends the worker between two jobs. */
static int work(void) {
    while (!is_stopping) {
        pay("worker");
        if (!is_stopping) sleep(WORK_SECONDS);
    }
    return 0;
}

int main(int count, char **arguments) {
    if (count != 2) return 2;
    const char *mode = arguments[1];
    signal(SIGPIPE, SIG_IGN);
    signal(SIGTERM, stop);
    if (!strcmp(mode, "idle")) {
        pause();
        return 0;
    }
    read_key();
    if (!strcmp(mode, "check")) return !access("/run/secrets/raftsafe/.trial", F_OK) && pay("check") != OK;

    report_start();
    if (!strcmp(mode, "web")) return serve(WEB_PORT, web_status);
    if (!strcmp(mode, "ledger")) return serve(atoi(variable("PROVIDER_PORT")), ledger_status);
    if (!strcmp(mode, "worker")) return work();
    return pay(variable("WORKLOAD")) != OK;
}
