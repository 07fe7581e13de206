/* safe-env FILE COMMAND [ARGUMENT...]
 * safe-env --start|--exec DIRECTORY COMMAND [ARGUMENT...]
 *
 * Runs the command with variables that the sidecar has written, besides its own, as env(1) does with those on its
 * command line, where everybody could read them. The injector puts this before the command of a container.
 *
 * The first form is for raftsafe.io/env. FILE has each variable as NAME=value and a NUL, like /proc/PID/environ. A
 * variable of the same name is replaced, unless OWN lists it. A `/.` before the name of FILE marks a probe or a hook,
 * and `/./.` a liveness probe. If the container has the directory of COPY, its command saves FILE there for them.
 * A launcher of any release can run this form, because an installation may pin the sidecar's image.
 *
 * The second form is for raftsafe.io/replace-secrets, and finishes what the kubelet would have done with the Secrets;
 * statefulset/raftsafe/control/injector/replacement/environment.py explains the positions, markers and placeholders, and
 * shadows.py beside it the shadows. The file DIRECTORY/variables/values has `POSITION NAME=value` and a NUL for each
 * variable of a secret, and `POSITION NAME` and a NUL where the pod's spec overrides one, ordered by position. --start
 * is for the container's command, and saves a copy. --exec is for its probes and hooks, and reads that copy.
 *
 * If the variable HIDDEN_NAME is set, that file is in DIRECTORY/variables/..hidden/$HIDDEN_NAME instead, where other
 * users cannot find it. Neither the command nor a message gets that name, and only its owner can read the copy.
 *
 * A DIRECTORY that ends in `/.` marks a liveness probe too. Such a probe passes if its command is not installed. Without
 * the launcher, the runtime could not start it, and the kubelet would ignore it instead of killing the container.
 *
 * It is in memory for a moment only: the command takes its place, process number included. Built as a static program,
 * since images of applications may hold nothing else.
 *
 * Exit codes are those of env(1): 125 for its own errors, 126 if the command cannot be run, 127 if there is none.
 */
#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <limits.h>
#include <search.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define MARKER "RAFTSAFE_KEEP_"
#define SHADOW MARKER "0_"
#define HIDDEN_NAME MARKER "0_HIDDEN_NAME"
#define PLACEHOLDER_START "<raftsafe:"
#define PLACEHOLDER_END ":raftsafe>"
#define OWN "RAFTSAFE_OWN_VARIABLES" /* each name is followed by =, which no name contains */
#ifndef COPY
#define COPY "/.raftsafe/env/values"
#endif

extern char **environ;

/* Bytes that are followed by a NUL. */
struct text {
    char *bytes;
    size_t size, capacity;
};

/* A record or a marker of one name. */
struct definition {
    long position;
    char *variable; /* NAME=value, or NAME */
    struct definition *previous;
};

/* What is known about a name. A pod can have thousands, and putenv(3) would search them all for each one. */
struct name {
    const char *text; /* ends with = or a NUL */
    struct definition *records, *markers;
    char **slot; /* in `environment`, or NULL */
    int is_listed; /* as a shadow, by the webhook */
    char *shadow;
    int is_own; /* by OWN */
};

static void *names;        /* a tree, for tsearch(3) */
static char **environment; /* that of the command */
static size_t environment_size;

#define FOR_EACH_RECORD(record, file) \
    for (char *record = (file).bytes; record < (file).bytes + (file).size; record += strlen(record) + 1)

static void report(const char *what, const char *why)
{
    /* Not by printf, which would double the program's size, and that is memory of each pod. */
    const char *line[] = {"safe-env: ", what, ": ", why, "\n"};
    for (int i = 0; i < 5; i++)
        if (write(2, line[i], strlen(line[i])) < 0)
            break;
}

static _Noreturn void fail(int code, const char *what, const char *why)
{
    report(what, why);
    _exit(code);
}

static void *allocated(void *memory)
{
    if (!memory)
        fail(125, "memory", strerror(ENOMEM));
    return memory;
}

static void append(struct text *text, const char *bytes, size_t size)
{
    if (text->size + size >= text->capacity) {
        text->capacity = 2 * (text->size + size) + 1;
        text->bytes = allocated(realloc(text->bytes, text->capacity));
    }
    memcpy(text->bytes + text->size, bytes, size);
    text->size += size;
    text->bytes[text->size] = 0;
}

static char *join(const char *first, const char *second)
{
    struct text joined = {0};
    append(&joined, first, strlen(first));
    append(&joined, second, strlen(second));
    return joined.bytes;
}

/* Returns what follows the prefix, or NULL if the text does not start with it. */
static char *after(char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) ? NULL : text + strlen(prefix);
}

/* Reads a file of records, each of which ends with a NUL. Messages call it `title`. */
static struct text read_records(const char *path, const char *title)
{
    struct text records = {0};
    char block[4096];
    ssize_t size;
    int file = open(path, O_RDONLY | O_CLOEXEC);
    if (file < 0)
        fail(125, title, join(strerror(errno), errno == ENOENT ? "; `safe doctor` names the missing secret or key" : ""));
    while ((size = read(file, block, sizeof block)) > 0)
        append(&records, block, size);
    if (size < 0)
        fail(125, title, strerror(errno));
    if (records.size && records.bytes[records.size - 1])
        fail(125, title, "it does not hold variables");
    return records;
}

static int compare_names(const void *first, const void *second)
{
    const char *a = ((const struct name *)first)->text, *b = ((const struct name *)second)->text;
    while (*a && *a != '=' && *a == *b)
        a++, b++;
    return (*a == '=' ? 0 : *a) - (*b == '=' ? 0 : *b);
}

/* Returns the entry for the name that the text starts with, which is empty at first. */
static struct name *name_of(const char *text)
{
    static struct name *unused;
    if (!unused)
        unused = allocated(calloc(1, sizeof *unused));
    unused->text = text;
    struct name *name = *(struct name **)allocated(tsearch(unused, &names, compare_names));
    if (name == unused)
        unused = NULL;
    return name;
}

/* Makes room for the launcher's own variables, one for each record, and the final NULL. */
static void reserve_environment(struct text records)
{
    size_t count = 1;
    for (char **each = environ; *each; each++)
        count++;
    FOR_EACH_RECORD(record, records)
        count++;
    environment = allocated(calloc(count, sizeof *environment));
}

/* Gives the command this NAME=value, instead of any earlier one of that name. */
static void set_variable(char *variable)
{
    struct name *name = name_of(variable);
    if (!name->slot)
        name->slot = environment + environment_size++;
    *name->slot = variable;
}

/* Splits a position and one separator from the name that follows. Returns the name, or NULL if there is no position. */
static char *split_position(char *text, long *position)
{
    if (!text || *text < '0' || *text > '9')
        return NULL;
    for (*position = 0; *text >= '0' && *text <= '9' && *position < INT_MAX / 10; text++)
        *position = *position * 10 + (*text - '0');
    return *text ? text + 1 : NULL;
}

static void define(struct definition **last, long position, char *variable)
{
    struct definition *added = allocated(malloc(sizeof *added));
    *added = (struct definition){position, variable, *last};
    *last = added;
}

/* Files the records from `path`, and the markers, under their names. */
static void index_definitions(const char *path, struct text records)
{
    long position;
    char *variable;
    FOR_EACH_RECORD(record, records) {
        if (!(variable = split_position(record, &position)))
            fail(125, path, "it does not hold variables");
        define(&name_of(variable)->records, position, variable);
    }
    for (char **each = environ; *each; each++)
        if ((variable = split_position(after(*each, MARKER), &position)))
            define(&name_of(variable)->markers, position, variable);
}

/* Returns the NAME=value that a secret gives a variable before `limit`, or NULL if the kubelet's value applies. */
static char *look_up(const char *text, long limit)
{
    struct name *name = name_of(text);
    struct definition *record = name->records;
    while (record && record->position >= limit)
        record = record->previous;
    if (!record || !strchr(record->variable, '='))
        return NULL;
    for (struct definition *marker = name->markers; marker; marker = marker->previous)
        if (record->position < marker->position && marker->position < limit)
            return NULL;
    return record->variable;
}

/* Replaces each placeholder with a secret's value, or else with its fallback, which may hold further placeholders.
 * The variable's value or the argument starts at `text`. Only delimiters that differ from the shadow count, or all if
 * that is NULL.
 */
static void expand_into(struct text *result, char *text, const char *shadow)
{
    const char *start = text;
    int depth = 0, replaced_depth = 0; /* the latter is 0 unless a fallback is being skipped */
    long position;
    while (*text) {
        int is_ours = !shadow || shadow[text - start] != *text;
        char *name = is_ours ? split_position(after(text, PLACEHOLDER_START), &position) : NULL;
        if (name && strchr(name, '=')) {
            char *variable = replaced_depth ? NULL : look_up(name, position);
            depth++;
            if (variable) {
                char *value = strchr(variable, '=') + 1;
                append(result, value, strlen(value));
                replaced_depth = depth;
            }
            text = strchr(name, '=') + 1;
        } else if (is_ours && depth && after(text, PLACEHOLDER_END)) {
            if (depth-- == replaced_depth)
                replaced_depth = 0;
            text = after(text, PLACEHOLDER_END);
        } else {
            append(result, text++, replaced_depth ? 0 : 1);
        }
    }
}

/* Files the shadows that the webhook has listed under their names. Returns how many arguments have one. */
static size_t index_shadows(char *list)
{
    size_t arguments = 0;
    char *name;
    for (char *end; (end = strchr(list, '=')); list = end + 1) {
        name_of(list)->is_listed = 1;
        arguments += after(list, "ARG_") != NULL;
    }
    for (char **each = environ; *each; each++)
        if ((name = after(*each, SHADOW)) && strchr(name, '=') && name_of(name)->is_listed)
            name_of(name)->shadow = strchr(name, '=') + 1;
    return arguments;
}

/* Inserted text has the same length in both. A shadow does not fit only if another webhook has edited the container
 * after the last review. All placeholders of that text are then expanded, so that the application still works.
 */
static int fits(const char *shadow, const char *text)
{
    return shadow && strlen(shadow) == strlen(text);
}

static char *expand_variable(char *variable, int has_shadows)
{
    char *value = strchr(variable, '=');
    if (!value++ || !strstr(value, PLACEHOLDER_START))
        return variable;
    const char *shadow = name_of(join("ENV_", variable))->shadow;
    if (has_shadows && !shadow)
        return variable;
    struct text result = {0};
    append(&result, variable, value - variable);
    expand_into(&result, value, fits(shadow, value) ? shadow : NULL);
    return result.bytes;
}

/* Returns the shadow of the argument that this many others follow, or NULL. */
static const char *argument_shadow(size_t following)
{
    char digits[24] = {0}, *first = digits + sizeof digits - 1;
    do
        *--first = '0' + following % 10;
    while (following /= 10);
    return name_of(join("ARG_", first))->shadow;
}

static void expand_arguments(char **command, int has_shadows, size_t listed)
{
    size_t count = 0, fitting = 0;
    while (command[count])
        count++;
    for (size_t i = 0; listed && i < count; i++)
        fitting += fits(argument_shadow(count - 1 - i), command[i]);
    has_shadows = has_shadows && fitting == listed;
    for (size_t i = 0; i < count; i++) {
        if (!strstr(command[i], PLACEHOLDER_START))
            continue;
        const char *shadow = has_shadows ? argument_shadow(count - 1 - i) : NULL;
        if (has_shadows && !shadow)
            continue;
        struct text result = {0};
        append(&result, "", 0);
        expand_into(&result, command[i], shadow);
        command[i] = result.bytes;
    }
}

/* Returns a time that identifies this run of the container: the runtime creates the link /dev/fd for each.
 * https://github.com/opencontainers/runtime-spec/blob/main/runtime-linux.md#dev-symbolic-links
 */
static struct timespec container_creation(void)
{
    struct stat link;
    return lstat("/dev/fd", &link) ? (struct timespec){0} : link.st_ctim;
}

/* Saves the records for this run's probes and hooks. If that fails, they read the current ones. */
static void save(const char *path, struct text records)
{
    char *temporary = join(path, "_tmp");
    struct timespec times[] = {container_creation(), container_creation()};
    unlink(path);
    unlink(temporary);
    int file = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0400);
    errno = file < 0 ? errno : ENOSPC; /* the cause of a short write */
    if (file < 0 || write(file, records.bytes, records.size) != (ssize_t)records.size || futimens(file, times)
        || link(temporary, path))
        report(path, strerror(errno));
    unlink(temporary);
}

/* A postStart hook can run before the container's command has replaced the copy of an earlier run. */
static int is_from_this_run(const char *path)
{
    struct stat saved;
    struct timespec created = container_creation();
    return !stat(path, &saved) && saved.st_mtim.tv_sec == created.tv_sec && saved.st_mtim.tv_nsec == created.tv_nsec;
}

static void set_from_file(const char *path, int is_start)
{
    const char *source = !is_start && is_from_this_run(COPY) ? COPY : path;
    struct text variables = read_records(source, source);
    if (is_start && !access(dirname(join(COPY, "")), F_OK))
        save(COPY, variables);

    for (char *own = getenv(OWN), *end; own && (end = strchr(own, '=')); own = end + 1)
        name_of(own)->is_own = 1;
    reserve_environment(variables);
    for (char **each = environ; *each; each++)
        if (!after(*each, OWN "="))
            set_variable(*each);
    FOR_EACH_RECORD(variable, variables) {
        if (*variable == '=' || !strchr(variable, '='))
            fail(125, path, "it does not hold variables");
        struct name *name = name_of(variable);
        if (!name->is_own || !name->slot) /* an optional reference may have set nothing */
            set_variable(variable);
    }
}

static void replace_secrets(const char *directory, int is_start, char **command)
{
    char *title = join(directory, "/variables/values"), *saved = join(directory, "/started/values");
    char *hidden = getenv(HIDDEN_NAME);
    char *current = hidden ? join(join(directory, "/variables/..hidden/"), join(hidden, "/values")) : title;
    struct text records = !is_start && is_from_this_run(saved) ? read_records(saved, saved) : read_records(current, title);
    if (is_start)
        save(saved, records);

    index_definitions(title, records);
    char *list = getenv(SHADOW "SHADOWS");
    int has_shadows = list != NULL;
    size_t listed = has_shadows ? index_shadows(list) : 0;
    if (is_start) /* the webhook writes no placeholder into a probe or a hook */
        expand_arguments(command, has_shadows, listed);

    reserve_environment(records);
    for (char **each = environ; *each; each++)
        if (!after(*each, MARKER))
            set_variable(expand_variable(*each, has_shadows));
    FOR_EACH_RECORD(record, records) {
        long position;
        char *variable = look_up(split_position(record, &position), LONG_MAX);
        if (variable)
            set_variable(variable);
    }
}

static int is_executable(const char *path)
{
    struct stat file;
    return !stat(path, &file) && !S_ISDIR(file.st_mode) && !access(path, X_OK);
}

/* Returns whether the runtime would find the command. It may still fail, as a script without its interpreter does. */
static int is_installed(const char *command)
{
    if (strchr(command, '/'))
        return is_executable(command);
    char *directories = join(getenv("PATH") ? getenv("PATH") : "", "");
    for (char *directory = strtok(directories, ":"); directory; directory = strtok(NULL, ":"))
        if (is_executable(join(directory, join("/", command))))
            return 1;
    return 0;
}

/* Returns how often `/.` ends this many bytes of a path. */
static int count_marks(const char *path, size_t size)
{
    int marks = 0;
    for (; size >= 2 && path[size - 2] == '/' && path[size - 1] == '.'; size -= 2)
        marks++;
    return marks;
}

int main(int argc, char **argv)
{
    int is_start = argc > 1 && !strcmp(argv[1], "--start"), is_exec = argc > 1 && !strcmp(argv[1], "--exec");
    char **command = argv + (is_start || is_exec ? 3 : 2);
    if (command >= argv + argc)
        fail(125, "usage", "safe-env FILE COMMAND [ARGUMENT...]");

    int is_liveness;
    if (is_start || is_exec) {
        is_liveness = is_exec && count_marks(argv[2], strlen(argv[2]));
        replace_secrets(argv[2], is_start, command);
    } else {
        const char *name = strrchr(argv[1], '/');
        int marks = name ? count_marks(argv[1], name - argv[1]) : 0;
        is_liveness = marks > 1;
        set_from_file(argv[1], !marks);
    }

    environ = environment;
    execvp(*command, command);
    int error = errno;
    if (is_liveness && !is_installed(*command))
        fail(0, *command, strerror(error));
    fail(error == ENOENT ? 127 : 126, *command, strerror(error));
}
