# The agent may not know the client's terminal, such as xterm-kitty.
command -v infocmp >/dev/null && ! infocmp >/dev/null 2>&1 && export TERM=xterm-256color
[ "$MESOS_PY_PROJECT" ] && export MESOS_PY_NEW_SHELL=1
# /etc/profile would replace the PATH of an image or of --env.
[ "$MESOS_PY_KEEP_PATH" ] || [ "$MESOS_SANDBOX" = /mnt/mesos/sandbox ] && exec "$SHELL"
exec "$SHELL" -l
