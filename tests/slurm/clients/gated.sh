# A job that records each of its starts in the directory $1, and runs until the test lets it end.
cd "$1" || exit
echo start >> starts
until [ -e go ]; do sleep 0.2; done
touch finished
