"""Recognizes the variables that make a program run or load code, or change whom it trusts and contacts. Pure.

Any program can invent such a variable, so no list is complete. The patterns therefore cover whole families, and the
usual endings of such names. A false match only makes the user name a field.
"""

import re
from typing import Final

_ALWAYS: Final = (
    # Loaders and the C library
    r"(LD|DYLD|_RLD|LDR|GLIBC|GCONV|MALLOC|LC|LOCALE|NSS|RES|RESOLV)_.*|LANG|LANGUAGE|TZDIR|HOSTALIASES|LOCALDOMAIN",
    # Shells. Bash evaluates the numeric ones as expressions, which can run commands.
    r"(BASH|ZSH|FISH_|KSH_).*|_|ENV|IFS|PS\d|R?PROMPT\d?|RPS\d|ZDOTDIR|GLOBIGNORE|EXECIGNORE|POSIXLY_CORRECT|FCEDIT",
    r"HIST(FILE|CMD|SIZE|FILESIZE)|S?RANDOM|OPTIND|SECONDS|MAILCHECK|TMOUT|(READ)?NULLCMD|(OLD)?PWD|COMSPEC",
    # Where programs look for their settings, and leave their files
    r"XDG_.*|TMP|TEMP|TMPDIR|TMPPREFIX|USERPROFILE|(LOCAL)?APPDATA|PREFIX|DESTDIR|CONFIG_SITE",
    r"(INPUT|NET|WGET|PSQL|PHP|GEM|IRB|CONDA|SCREEN|MAIL|EDIT|PYLINT|SYSTEM_WGET)RC",
    # Terminals, pagers and editors
    r"TERM|TERMCAP|TERMINFO.*|LESS.*|MORE|MAN(OPT|ROFFOPT)|VISUAL|(MY|G)?VIM(INIT|RC|RUNTIME)?|EXINIT|EMACS.*",
    r"(WAYLAND_)?DISPLAY|XAUTHORITY",
    # Compilers, and other programs that a build starts
    r"CC|CXX|CPP|FC|LD|AR|AS|NM|RANLIB|STRIP|LDSHARED|(LD)?LIBS|M4|MAKE|MAKEFILES|GZIP|BZIP2?|(UN)?ZIP(OPT)?|XZ_OPT",
    r"GO(ROOT|BIN|ENV|AUTH|DEBUG|WORK|VCS|TOOLCHAIN|INSECURE|PRIVATE|(NO)?SUMDB|(MOD)?CACHE|CACHEPROG|TMPDIR)|GCCGO",
    # The store, and the settings of tools that take any key
    r"_?SAFE_.*|RAFTSAFE_.*|KUBECONFIG|KUBERC|KUBECACHEDIR|GIT_CONFIG.*|NPM_CONFIG_.*",
    # R, whose R_PROFILE_USER is a script although it ends like a login
    r"R_.*",
    # Where the caller's own credentials are read and sent
    r"AWS_(ENDPOINT_URL.*|(DEFAULT_)?PROFILE|.*_FILE|DATA_PATH|CONTAINER_.*|EC2_METADATA_.*)|BOTO_.*|GCE_METADATA_.*",
    r"GOOGLE_(APPLICATION_CREDENTIALS|EXTERNAL_ACCOUNT_.*)|AZURE_(AUTHORITY_HOST|.*_DIR)|GITLAB_HOST",
    r"GITHUB_(ENV|PATH|OUTPUT|API_URL|SERVER_URL)|PG(SSL.*|SERVICEFILE|PASSFILE|SYSCONFDIR)|LDAP(TLS_.*|CONF|RC)",
    # Names of any program that end like a search path, options, a command, a proxy or a trust store
    r"[A-Z0-9]*PATH|.*(CLASS|LIB|LIBRARY|INCLUDE|LOAD|EXEC|EXECUTABLE|BINARY|MODULES?|PLUGINS?)_?(PATH|DIRS?)",
    r".*(HOME|OPTS|_OPTIONS|_ARGS|PRELOAD|_PLUGINS?|_MODULES?|CONF(IG)?_(FILE|DIR|PATH)|RCFILE)|[A-Z]+FLAGS",
    r".*(SHELL|PAGER|EDITOR|BROWSER|ASKPASS|COMMAND|_CMD|_RSH|_BIN|_EXECUTABLE|_PROG|_PROGRAM|_WRAPPER)",
    r".*(PROXY|CA_?(BUNDLE|FILE|PATH|INFO)|KEYLOGFILE|_INSECURE|(SSL|TLS|NO|SKIP)_VERIFY)|SSL_CERT_(FILE|DIR)|SSL_DIR",
)
_TOOLS: Final = (
    # Interpreters and their package managers
    r"(_*PYTHON|__PYVENV|PERL|RUBY|LUA|RUST|TCL|OCAML).*|NODE|VIRTUAL_ENV|FLASK_(APP|DEBUG)|SPRING_APPLICATION_JSON",
    r"(PIP|PIPX|PIPENV|UV|POETRY|PDM|CONDA|PYENV|PYTEST|COVERAGE|JUPYTER|GEM|BUNDLER?|RBENV|PHP|COMPOSER|XDEBUG)_.*",
    r"(NODE|TS_NODE|NPM|PNPM|YARN|COREPACK|NVM|BUN|DENO|ELECTRON|DOTENV|ERL|ELIXIR|MIX|HEX|JULIA|GUILE|TK)_.*",
    r"(_?JAVA|JDK|JVM|MAVEN|MVNW|GRADLE|ORG_GRADLE|SPRING_CONFIG|LOG4J|DOTNET|CORECLR|COR|COMPLUS|MONO|NUGET)_.*",
    r"ASPNETCORE_HOSTINGSTARTUP.*|IPYTHONDIR|(CARGO|CGO|GCC|COMPILER|CCACHE|CMAKE|PKG_CONFIG|NIX|HOMEBREW|ASDF|MISE)_.*",
    # Version control, remote access and cryptography
    r"(GIT|GH|SVN|CVS|SSH|RSYNC|SUDO|CURL|SOCKS5?|OPENSSL|GNUTLS|GPG|GSS|SASL|GRPC|LIBMYSQL)_.*|HG[A-Z]+|KRB5.*",
    # Clusters and clouds
    r"(KUBE|KUBECTL|KUBERNETES|HELM|DOCKER|COMPOSE|BUILDKIT|CONTAINERS?|ANSIBLE|VAULT|CLOUDSDK)_.*|TF_(?!VAR_).*",
    # Desktops
    r"(GTK|GDK|GIO|GI|GST|QT|LIBGL|VK|DBUS|SYSTEMD)_.*",
)
_LOGINS: Final = (
    r".*_(TOKEN|PASSWORD|PASSPHRASE|SECRET|USER|USERNAME|CLIENT_ID)"
    r"|.*_(API|APP|ACCESS|SECRET|PRIVATE|ENC|ENCRYPTION)_KEY"
)
"""Exceptions to _TOOLS. A login for a tool, such as NPM_TOKEN, is what a secret usually holds."""
_SETTINGS: Final = (
    # Switches, numbers and labels of runtimes and frameworks
    r"PYTHON(UNBUFFERED|DONTWRITEBYTECODE|FAULTHANDLER|HASHSEED|UTF8)|FLASK_DEBUG|RUST_(LOG|BACKTRACE)",
    r"NODE_(ENV|PORT|ID|NAME|NO_WARNINGS)|(NODE|PYTHON|RUBY|PHP|JAVA)_VERSION|DOTNET_(ENVIRONMENT|CLI_TELEMETRY_OPTOUT)",
    r"PHP_(CLI_SERVER_WORKERS|MEMORY_LIMIT|MAX_EXECUTION_TIME|UPLOAD_MAX_FILESIZE|POST_MAX_SIZE)",
    r"MIX_(ENV|APP_(NAME|URL)|PUSHER_(APP_CLUSTER|HOST|PORT|SCHEME))|GRPC_PORT|MALLOC_ARENA_MAX",
    # Labels of a build
    r"COMPOSE_PROJECT_NAME|DOCKER_BUILDKIT|GIT_(SHA|COMMIT|COMMIT_SHA|BRANCH|TAG)",
    r"PIP_NO_CACHE_DIR|RUBY_YJIT_ENABLE",
    # LaunchDarkly's keys share the loader's prefix.
    r"LD_(SDK_KEY|MOBILE_KEY|CLIENT_(SIDE_)?ID)",
    # A server's switch for the proxy in front of it.
    r"(APP_|EXPRESS_|SERVER_)?(TRUST|TRUSTED|BEHIND)_PROXY",
)
"""Exceptions to both lists: names that are common in .env files, and choose no code, file, peer or trust."""


def is_reserved(variable: str) -> bool:
    """Return whether the variable may be set only if the user has typed its name."""
    # curl reads http_proxy, zsh reads path, and npm accepts any case, and dashes.
    name = re.sub(r"[.-]", "_", variable.upper())
    if any(re.fullmatch(pattern, name) for pattern in _SETTINGS):
        return False
    if any(re.fullmatch(pattern, name) for pattern in _ALWAYS):
        return True
    if re.fullmatch(_LOGINS, name):
        return False
    return any(re.fullmatch(pattern, name) for pattern in _TOOLS)
