# Add what a login would set, without replacing any variable of the task.
for _file in /etc/environment /etc/default/locale /etc/locale.conf; do
    [ -r "$_file" ] && while IFS= read -r _line; do
        _name=${_line%%=*} _value=${_line#*=}
        case $_name in '' | "$_line" | [0-9]* | *[!A-Za-z0-9_]*) continue ;; esac
        _value=${_value#[\"\']}
        eval "[ \"\${$_name+set}\" ]" || export "$_name=${_value%[\"\']}"
    done <"$_file"
done
if ! env | grep -q '^SHELL=.'; then
    SHELL=$(getent passwd "$(id -u)" 2>/dev/null | cut -d: -f7)
    # Service accounts and the accounts in images have no shell that a person would choose.
    case $SHELL in */nologin | */false | /bin/sh) SHELL= ;; esac
    [ -x "$SHELL" ] || SHELL=$(command -v bash || echo /bin/sh)
fi
export SHELL LANG="${LANG:-C.UTF-8}" PROMPT_DIRTRIM="${PROMPT_DIRTRIM:-2}"
# A tmux server that started elsewhere on the host would run its windows with other GPUs.
export TMUX_TMPDIR="${TMUX_TMPDIR:-${TMPDIR:-/tmp}}"
# tmux starts login shells, whose profile replaces PATH, and a .bashrc may activate conda in a
# project's shell. Restore the task's PATH at the first prompt.
if [ "$MESOS_PY_KEEP_PATH" ] || [ "$MESOS_SANDBOX" = /mnt/mesos/sandbox ]; then
    _restore='[ "${_restored-}" ] || { [ -z "${MESOS_PY_NEW_SHELL-}" ] && ! shopt -q login_shell; } ||'
    _restore="$_restore"' PATH=$MESOS_PY_TASK_PATH:$PATH _restored=1 MESOS_PY_NEW_SHELL='
    export MESOS_PY_TASK_PATH="$PATH" PROMPT_COMMAND="${PROMPT_COMMAND:-$_restore}"
fi
