/* Reports what a process in a container sees. report.py describes the format, and reads it.
 *
 * With the first argument `probe` or `hook`, it writes /out/$NAME.probe or .hook, and exits. Otherwise it writes
 * /out/$NAME.main, and then does what $ROLE says:
 *   (unset)  waits until /out/$NAME.exit exists, removes that, and exits; meanwhile, it reports to /out/$NAME.current
 *            whenever it can remove /out/$NAME.ask
 *   once     exits
 *   search   waits too, but has reported every file of the container instead of those in /mnt
 *   watch    reads /mnt/dir/a and /mnt/dir/b in turns, and appends each change to /out/$NAME.watch
 *   serve    responds to HTTP requests with $PASSWORD and /mnt/db/password; exits if the password is "wrong"
 * Without $NAME, the report goes to standard output.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

static FILE *out;

static int equal(const char *a, const char *b) { return a && !strcmp(a, b); }

static void hex(const char *bytes, size_t size) {
    while (size--) fprintf(out, "%02x", (unsigned char)*bytes++);
}

static void report_words(const char *kind, char **words) {
    for (; *words; words++) {
        fprintf(out, "%s ", kind);
        hex(*words, strlen(*words));
        fputc('\n', out);
    }
}

static void report_file(const char *path, mode_t mode) {
    char bytes[4096];
    int file = open(path, O_RDONLY);
    fprintf(out, "file %s %04o %s ", path, mode & 07777, file < 0 ? "unreadable" : "readable");
    for (ssize_t size; (size = read(file, bytes, sizeof bytes)) > 0;) hex(bytes, size);
    fputc('\n', out);
    close(file);
}

/* With `everything`, it follows no links. Otherwise it does, and omits the `..` directories, except for `..data`. */
static void report_path(const char *path, int everything) {
    struct stat status;
    if (equal(path, "/proc") || equal(path, "/sys") || equal(path, "/out")) return;
    if ((everything ? lstat : stat)(path, &status)) {
        fprintf(out, "path %s error: %s\n", path, strerror(errno));
        return;
    }
    if (S_ISREG(status.st_mode)) {
        report_file(path, status.st_mode);
        fprintf(out, "time %s %ld.%09ld\n", path, status.st_mtim.tv_sec, status.st_mtim.tv_nsec);
    }
    if (!S_ISDIR(status.st_mode)) return;
    DIR *directory = opendir(path);
    fprintf(out, "path %s %s directory\n", path, directory ? "readable" : "unreadable");
    if (!directory) return;
    for (struct dirent *entry; (entry = readdir(directory));) {
        char *name = entry->d_name, *below;
        if (equal(name, ".") || equal(name, "..")) continue;
        asprintf(&below, "%s/%s", equal(path, "/") ? "" : path, name);
        if (everything || strncmp(name, "..", 2)) report_path(below, everything);
        else if (equal(name, "..data")) fprintf(out, "path %s exists\n", below);
    }
    closedir(directory);
}

static void report_privileges(void) {
    FILE *status = fopen("/proc/self/status", "r");
    for (char line[256]; fgets(line, sizeof line, status);)
        if (!strncmp(line, "Cap", 3) || !strncmp(line, "NoNewPrivs", 10)) fprintf(out, "privilege %s", line);
    fclose(status);
}

static char *out_path(const char *suffix) {
    char *path;
    asprintf(&path, "/out/%s.%s", getenv("NAME"), suffix);
    return path;
}

static void report(const char *process, char **argv, int everything) {
    char *draft;
    asprintf(&draft, "%s.%d", out_path(process), getpid());
    out = getenv("NAME") ? fopen(draft, "w") : stdout;
    if (!out) exit(2);
    report_words("argument", argv);
    report_words("variable", environ);
    report_privileges();
    report_path(everything ? "/" : "/mnt", everything);
    fclose(out);
    rename(draft, out_path(process));
}

static void read_text(const char *path, char *text, size_t room) {
    int file = open(path, O_RDONLY);
    ssize_t size = file < 0 ? -1 : read(file, text, room - 1);
    if (size < 0) snprintf(text, room, "%s", strerror(errno));
    else text[size] = 0;
    close(file);
}

static void watch(void) {
    char last[64] = "", text[64];
    out = fopen(out_path("watch"), "a");
    for (unsigned turn = 0;; turn++) {
        read_text(turn % 2 ? "/mnt/dir/b" : "/mnt/dir/a", text, sizeof text);
        if (!equal(text, last)) fprintf(out, "%s\n", strcpy(last, text));
        fflush(out);
        if (turn % 3 == 0) usleep(200);
    }
}

static void serve(void) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(8080)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    if (!getenv("PASSWORD") || equal(getenv("PASSWORD"), "wrong")) exit(1);
    if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 64)) exit(2);
    signal(SIGPIPE, SIG_IGN);
    for (char text[4096];;) {
        int client = accept(listener, NULL, NULL);
        if (read(client, text, sizeof text) > 0) {
            read_text("/mnt/db/password", text, sizeof text);
            dprintf(client, "HTTP/1.0 200 OK\r\n\r\n%s %s", getenv("PASSWORD"), text);
        }
        close(client);
    }
}

static void terminate(int number) { _exit(0); }

int main(int argc, char **argv) {
    const char *role = getenv("ROLE");
    signal(SIGTERM, terminate);
    if (equal(argv[1], "probe") || equal(argv[1], "hook")) {
        report(argv[1], argv, 0);
        return 0;
    }
    if (equal(role, "serve")) serve();
    report("main", argv, equal(role, "search"));
    if (equal(role, "watch")) watch();
    if (!equal(role, "once"))
        for (char *request = out_path("exit"), *question = out_path("ask"); unlink(request); usleep(100000))
            if (!unlink(question)) report("current", argv, 0);
    return 0;
}
