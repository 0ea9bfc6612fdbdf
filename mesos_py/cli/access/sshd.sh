# Serve one SSH connection on stdin and stdout, as the task's user.
# Arguments: the login name, the client's public key, and the text of login.sh.
fail() {
    # Unlike echo, printf leaves the backslash in a name such as AD\nina alone.
    printf 'mesos-py ssh: %s\n' "$*" >&2
    exit 1
}
sshd=$(PATH=/usr/sbin:/usr/local/sbin:$PATH command -v sshd) ||
    fail "the task has no sshd; install openssh-server on its agent, or in its image"
user=$(id -un) || exit
# A directory service accepts several spellings of a name, such as ANN@AD.EXAMPLE.ORG.
[ "$1" = "$user" ] || [ "$(id -un -- "$1" 2>/dev/null)" = "$user" ] ||
    fail "the task runs as $user, not as $1; put $user@ before the host name"
# sshd would read ann@ad.example.org as USER@HOST, and has no escape, so "?" stands for the "@".
allowed=$(printf '%s\n' "$user" | sed 's/[^A-Za-z0-9_.-]/?/g')
case $(getent passwd "$user" 2>/dev/null) in
*/nologin | */false) fail "the account $user has no login shell, which sshd needs" ;;
esac
[ "$(id -u)" != 0 ] || mkdir -p /run/sshd
for sftp in /usr/lib/openssh /usr/libexec/openssh /usr/lib/ssh /usr/libexec/ssh "${sshd%/*/*}/libexec"; do
    [ -x "$sftp/sftp-server" ] && break
done

# Keep the files open but unlinked, so that the task's secrets cannot outlast a killed session.
directory=$(mktemp -d) || exit
ssh-keygen -q -t ed25519 -N '' -f "$directory/host" </dev/null >&2
exec 3<"$directory/host" 4>"$directory/keys" 5>"$directory/session"
rm -r "$directory"
files=/proc/$$/fd
printf '%s\n' "$2" >&4

# sshd starts each session with an empty environment, so a forced command restores the task's.
export MESOS_PY_DIRECTORY="$PWD"
{
    (unset TERM PWD OLDPWD SSH_AUTH_SOCK SSH_CLIENT SSH_CONNECTION SSH_TTY SSH_ORIGINAL_COMMAND; export -p)
    # bash reads .bashrc for a remote command only at the first shell level. In a project, it must
    # not, because it could activate conda.
    if [ "$MESOS_PY_PROJECT" ]; then
        echo 'export SHLVL=1; cd "$MESOS_PY_DIRECTORY" || exit'
    else
        echo 'export SHLVL=0; cd 2>/dev/null'
    fi
    echo '[ "$SSH_ORIGINAL_COMMAND" ] && exec "$SHELL" -c "$SSH_ORIGINAL_COMMAND"'
    echo 'cd "$MESOS_PY_DIRECTORY" 2>/dev/null'
    printf '%s\n' "$3"
} >&5

# Without root, sshd cannot give a terminal to the group tty, so the kernel must do that.
advice="mesos-py ssh: a terminal needs the agent's /dev/pts mounted with gid=5,mode=620"
exec 6>&1
"$sshd" -i -e -f /dev/null -h "$files/3" -o "AuthorizedKeysFile $files/4" \
    -o "ForceCommand exec /bin/sh $files/5" -o "Subsystem sftp $sftp/sftp-server" \
    -o "AllowUsers $allowed" -o "AuthenticationMethods publickey" -o "StrictModes no" \
    -o "PrintMotd no" -o "LogLevel FATAL" -o "AcceptEnv *" -o "MaxSessions 64" 2>&1 >&6 |
    sed "s|^chown(/dev/pts/.*|$advice|" >&2
