/* A web server that reads KEY at startup, and reports it with its BUILD (e2e/applications/starts.py).
 *
 * /checkout fails if the key is "wrong", or once the file /starts/revoked-KEY exists. All other paths succeed.
 * With the key "crashes", it exits after 40 s. After SIGTERM it serves until its Service has dropped it.
 */
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

enum { PORT = 8080, CRASH_SECONDS = 40, DRAIN_SECONDS = 3 };

static volatile sig_atomic_t exit_code = 1;

static void drain(int number) { exit_code = 0, alarm(DRAIN_SECONDS); }
static void end(int number) { _exit(exit_code); }

int main(void) {
    const char *key = getenv("KEY");
    int log = open("/starts/log", O_WRONLY | O_APPEND | O_CREAT, 0666);
    if (!key || dprintf(log, "%s %s %s\n", getenv("POD_UID"), BUILD, key) < 0) return 2;
    char revocation[256];
    snprintf(revocation, sizeof revocation, "/starts/revoked-%s", key);

    signal(SIGTERM, drain);
    signal(SIGALRM, end);
    signal(SIGPIPE, SIG_IGN);
    if (!strcmp(key, "crashes")) alarm(CRASH_SECONDS);
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(PORT)};
    int listener = socket(AF_INET, SOCK_STREAM, 0), yes = 1;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) return 2;
    for (;;) {
        char request[4096] = "";
        struct timeval patience = {.tv_sec = 2};
        int client = accept(listener, NULL, NULL);
        setsockopt(client, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience);
        if (read(client, request, sizeof request - 1) > 0) {
            int is_rejected = !strcmp(key, "wrong") || !access(revocation, F_OK);
            int fails = is_rejected && strstr(request, " /checkout ");
            dprintf(client, "HTTP/1.0 %s\r\nContent-Length: 0\r\n\r\n", fails ? "500 Rejected" : "200 OK");
        }
        close(client);
    }
}
