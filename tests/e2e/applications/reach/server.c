/* A web server that reads TOKEN at startup and reports it (starts.py). The token says how it fails:
 *
 *   exits          it exits at once
 *   late           it responds with 503 after 40 s, also to its readiness probe
 *   late-in-NAME   the same, but only in the workload NAME
 *
 * After SIGTERM it serves for a few more seconds, until its Service has dropped it.
 */
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { PORT = 8080, LATE_SECONDS = 40, DRAIN_SECONDS = 5 };

static void drain(int number) { alarm(DRAIN_SECONDS); }
static void end(int number) { _exit(0); }

int main(void) {
    const char *token = getenv("TOKEN"), *workload = getenv("WORKLOAD");
    int log = open("/starts/log", O_WRONLY | O_APPEND | O_CREAT, 0666);
    if (!token || dprintf(log, "%s %s %s\n", getenv("POD_UID"), workload, token) < 0) return 2;
    if (!strcmp(token, "exits")) return 1;
    int fails_late = !strcmp(token, "late") || (!strncmp(token, "late-in-", 8) && !strcmp(token + 8, workload));
    time_t began = time(NULL);

    signal(SIGTERM, drain);
    signal(SIGALRM, end);
    signal(SIGPIPE, SIG_IGN);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) return 2;
    for (;;) {
        char request[4096];
        struct timeval patience = {.tv_sec = 4};
        int client = accept(listener, NULL, NULL);
        setsockopt(client, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
        if (read(client, request, sizeof request) > 0) {
            int is_failing = fails_late && time(NULL) - began >= LATE_SECONDS;
            dprintf(client, "HTTP/1.0 %s\r\nContent-Length: 0\r\n\r\n", is_failing ? "503 Unavailable" : "200 OK");
        }
        close(client);
    }
}
