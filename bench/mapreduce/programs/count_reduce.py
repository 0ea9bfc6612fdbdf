"""Word count combiner and reducer: sums the counts of each word in sorted input."""

import sys

write = sys.stdout.buffer.write
last, total = b"", 0
for line in sys.stdin.buffer:
    word, _, count = line.partition(b"\t")
    if word != last:
        if total:
            write(b"%s\t%d\n" % (last, total))
        last, total = word, 0
    total += int(count)
if total:
    write(b"%s\t%d\n" % (last, total))
