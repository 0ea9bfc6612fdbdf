# Scripts that must have the same results here and on Debian's Slurm. Each one starts at a "###"
# line, and runs in an empty directory with the functions below. The nodes n1 and n2 have 8 CPUs.

submit() { id=$(sbatch --parsable "$@"); }
await_file() { until [ -z "$id" ] || [ -e "$1" ]; do sleep 0.2; done; }
await_start() {
    await_file started
    while [ "$(squeue -h -j "$id" -o %t)" = PD ]; do sleep 0.5; done
}
# Wait until the accounting has the end of job $id, and print the given fields.
result() {
    [ -n "$id" ] || return
    while [ -n "$(squeue -h -j "$id")" ]; do sleep 1; done
    sleep "${ACCOUNTING_DELAY:-0}"
    while [[ $(sacct -nXP -j "$id" -o State) =~ ^$|ING|REQUEUED ]]; do sleep 1; done
    sacct -nXP -j "$id" -o "${1:-JobID,JobName,State,ExitCode}" | sed 's/ by [0-9]*//' | sort
}
run() { submit "$@"; result; }
status() { "$@" >/dev/null 2>&1; echo "$*: $?"; }
variables='env | grep -E "^SLURM_(JOB_?ID|JOB_NAME|SUBMIT_DIR|(JOB_)?NODELIST|JOB_NUM_NODES|CPUS_ON_NODE|NTASKS|NTASKS_PER_NODE|CPUS_PER_TASK|MEM_PER_NODE|GPUS|ARRAY_JOB_ID|ARRAY_TASK_(ID|MIN|MAX|COUNT))=" | sort'

### time_limit
submit -t 1 --wrap 'echo begun; exec sleep 500'
result State,Timelimit
squeue -h -t all -j $id -o '%t %T %r'

### requeue
submit --requeue --open-mode=append --wrap '
    echo "restarts: ${SLURM_RESTART_COUNT:-0}"
    [ -e started ] || { touch started; scontrol requeue $SLURM_JOB_ID; exec sleep 500; }'
result

### default_output
sbatch --wait --wrap 'echo out; echo err >&2; pwd; cat'

### arguments
printf '#!/bin/bash\nprintf "[%%s]" "$@"\n' > job.sh
run job.sh one 'two words' '' --mem=5 '$HOME'

### standard_input
run <<'END'
#!/bin/sh
echo "${HOME} $#"
END

### python_script
cat > job.sh <<'END'
#!/usr/bin/env python3
#SBATCH -J snake
import sys
print(sys.argv[1:])
sys.exit(4)
END
run job.sh a

### interpreter_option
printf '#!/bin/bash -e\necho before\nfalse\necho after\n' > job.sh
run job.sh

### directives
# Both ignore the last directive, but only mesos-py says so.
run <<'END' 2>&1 | grep -v '^sbatch: warning: #SBATCH on line 11 is ignored'
#!/bin/bash

# A comment does not end the directives.
#SBATCH --job-name="two words"   # the name
#SBATCH -n1 --cpus-per-task 2
##SBATCH --mem=3G
# SBATCH --mem=2G
#SBATCH --mem=1gb
#SBATCH	-o 'my log.txt'
echo $SLURM_NTASKS $SLURM_CPUS_PER_TASK $SLURM_MEM_PER_NODE
#SBATCH -J late
END

### precedence
printf '#!/bin/sh\n#SBATCH -J first -c 2\n#SBATCH -J second\necho $SLURM_CPUS_PER_TASK\n' > job.sh
run job.sh
SBATCH_JOB_NAME=variable run job.sh
run --job=option -c3 job.sh

### exit_codes
run --wrap 'exit 3'
run -o /dev/null --wrap 'no-such-program'
status sbatch --wait --wrap 'exit 42'
status sbatch -W -a 1-3 --wrap 'exit $((SLURM_ARRAY_TASK_ID % 3))'

### death_by_signal
run --wrap 'kill -KILL $$'
run --wrap 'ulimit -c 0; kill -SEGV $$'

### file_patterns
run -w n1 -J name -o '%x-%j-%u-%t-%%.out' -e '%A.err' --wrap 'echo out; echo err >&2'
run -a 5 -o 'padded-%3a.out' --wrap 'echo out'

### open_modes
echo old | tee appended truncated > /dev/null
run -o appended --open-mode=append --wrap 'echo new'
run -o truncated -e truncated --wrap 'echo out; echo err >&2; echo out'

### working_directory
mkdir sub
run -D sub -e errors --wrap 'pwd; echo $SLURM_SUBMIT_DIR'

### unwritable_output
submit -o /proc/missing/out --wrap 'touch ran'
result State

### umask
umask 027
run -o out --wrap 'umask; id -un'
stat -c %a out

### default_variables
run -w n1 --wrap "$variables"

### size_variables
run -w n2 -o a -N1 -n2 -c2 --mem=300M --wrap "$variables"
run -w n2 -o b -N1 --ntasks-per-node=3 --mem-per-cpu=100 --wrap "$variables"
result NNodes,AllocCPUS,NodeList,User

### exported_variables
export A=$'two\nlines "${B}" é' B=b
show='echo "$A|$B|$C"'
run -o all --wrap "$show"
run -o nothing --export=NONE --wrap "$show"
run -o list --export=B,C=c --wrap "$show"
run -o both --export=ALL,C=c=d --wrap "$show"

### exported_function
module() { echo "module $*"; }
export -f module
printf '#!/bin/bash\nmodule load gcc\n' > job.sh
run job.sh

### array
run -w n1 -a 1-5:2,10 --wrap "$variables"'; [ $SLURM_ARRAY_TASK_ID != 3 ]'
sacct -nXP -j $id -o JobIDRaw | sort -u | wc -l
sacct -nXP -j ${id}_3 -o JobID,State

### array_limit
run -a 0-2%1 --wrap 'mkdir lock && sleep 1 && echo $SLURM_ARRAY_TASK_ID >> order && rmdir lock'

### array_queue
submit -a 0-3%1 -o /dev/null --wrap 'touch started; until [ -e go ]; do sleep 0.2; done'
await_file started
until squeue -h -j $id -o %t | grep -q R; do sleep 0.5; done
squeue -h -j $id -o '%i %t %F %K'
squeue -h -r -j $id -o '%i %t' | sort
scancel ${id}_0
touch go
result JobID,State

### dependencies
submit --wrap 'sleep 2; echo 1 >> order'
submit -d afterok:$id --wrap 'echo 2 >> order; exit 1'
submit --dependency=afternotok:$id --wrap 'echo 3 >> order'
run -d afterany:$id --wrap 'echo 4 >> order'

### impossible_dependency
submit --wrap 'until [ -e go ]; do sleep 0.2; done; exit 1'
submit -d afterok:$id --wrap 'touch ran'
touch go
result

### copied_script
submit --wrap 'until [ -e go ]; do sleep 0.2; done'
printf '#!/bin/sh\necho original\n' > job.sh
submit -d afterany:$id job.sh
echo 'echo edited' >> job.sh
touch go
result

### cancellation
submit -J doomed --wrap 'touch started; exec sleep 500'
await_start
status scancel --name doomed
result JobName,State
status scancel -Q $id

### signal_to_the_shell
submit --wrap 'trap "echo caught; exit 5" USR1; touch started; sleep 500 & wait'
await_start
scancel --batch --signal=USR1 $id
result

### signal_to_a_step
echo 'trap "echo step; exit" USR1; touch started; while :; do sleep 1 & wait; done 2>/dev/null' > step.sh
submit --wrap 'trap "echo shell" USR1; srun sh step.sh; echo done'
await_start
scancel -s USR1 $id
result

### steps
run -N1 -n3 <<'END'
#!/bin/bash
srun -l sh -c 'echo $SLURM_PROCID $SLURM_LOCALID $SLURM_NODEID $SLURM_NTASKS' | sort
echo input | srun -n2 cat
srun -n2 -o 'task-%t.out' printenv SLURM_PROCID
srun sh -c 'exit $SLURM_PROCID'; echo $?
srun -n1 sh -c 'kill -KILL $$'; echo $?
too_many=9; srun -n$too_many true; echo $?
END

### parallel_steps
run -N1 -n2 <<'END'
#!/bin/bash
for part in a b; do srun --exact -n1 -c1 sh -c "echo $part > $part" & done
wait
END

### two_nodes
run -N2 --ntasks-per-node=2 <<'END'
#!/bin/bash
scontrol show hostnames "$SLURM_JOB_NODELIST" | sort
srun sh -c 'echo $SLURM_PROCID $SLURM_LOCALID $SLURM_NODEID $SLURM_JOB_NUM_NODES' | sort
END

### nested_submission
run -J outer --wrap 'sbatch -W -J inner -o inner --wrap "echo \$SLURM_JOB_NAME; test \$SLURM_JOB_ID != $SLURM_JOB_ID"'

### time_formats
for limit in 5 5:00 2:03:00 1-2 1-2:03 1-02:03:00 0; do
    submit -o /dev/null -t $limit --wrap true
    squeue -h -t all -j $id -o %l
done

### queue_formats
submit -w n1 -J a-rather-long-name -c2 --mem=2G -t 90 --comment=note --wrap 'touch started; until [ -e go ]; do sleep 0.2; done'
await_start
squeue -j $id | head -1
squeue -j $id -o '%.10i %.8j %8u|%T %D %C %m %l %R %B %k %Z'
squeue -j $id -O JobArrayID,StateCompact,Reason
scontrol show job $id | grep -oE '\b(JobName|JobState|ExitCode|TimeLimit|NumCPUs|WorkDir|StdOut)=\S*' | sort
touch go
result
sacct -X -j $id | head -2
sacct -X -j $id --format=jobid,jobname,state%20,exitcode,nodelist%-6
sacct -Xp -j $id -o JobID,ReqMem,Timelimit

### refusals
echo 'echo no interpreter' > job.sh
printf '#!/bin/sh\r\ntrue\r\n' > dos.sh
for options in job.sh dos.sh missing.sh '--frobnicate --wrap true' '-t soon --wrap true' '-a 3-1 --wrap true' \
    '--mem=1G --mem-per-cpu=1G --wrap true' '-p missing --wrap true'; do
    sbatch $options 2>/dev/null || echo "refused: $options"
done

### unknown_job
squeue -h -j 999999; echo $?
sacct -n -j 999999; echo $?
scontrol show job 999999; echo $?

### host_lists
scontrol show hostnames 'gpu[08-10,12],login'

### steps_without_exported_variables
run --export=NONE --wrap 'srun /bin/echo step'

### output_named_none
run -o none --wrap 'echo lost'

### script_process
run <<'END'
#!/bin/bash
yes | head -1; echo "${PIPESTATUS[*]}"
trap -p
head -1 "$0"
[ -d "${TMPDIR:-/tmp}" ] && [ -w "${TMPDIR:-/tmp}" ] && echo temporary
echo $SLURM_PROCID $SLURM_LOCALID $SLURM_NODEID $SLURM_NNODES $SLURM_TASKS_PER_NODE $SLURM_JOB_CPUS_PER_NODE
echo "[$OMP_NUM_THREADS$PORT$HOST]"
END

### background_process
run --wrap 'sleep 100 & echo ended'

### step_pipelines
run -N1 -n2 <<'END'
#!/bin/bash
seq 200000 | srun -n1 cat | cksum
srun -n1 printf 'no line end'; echo
srun -n1 head -c 300000 /dev/zero | wc -c
srun seq 20000 | sort -n | cksum
mkdir sub; cd sub; X=1 srun -n1 sh -c 'pwd; echo $X; echo err >&2' 2>errors
srun -n1 no-such-program 2>/dev/null; echo $?
END

### trap_on_cancellation
submit --wrap 'trap "echo cleanup; exit" TERM; touch started; sleep 500 & wait; sleep 10'
await_start
scancel $id
result State

### dependency_on_an_array
submit -o /dev/null -a 1-3 --wrap 'sleep 1; touch part$SLURM_ARRAY_TASK_ID'
first=$id
submit -o /dev/null -d afterok:${first}_2 --wrap 'cp part2 part4'
run -d afterok:$first:$id --wrap 'ls part*'

### cancelled_range
submit -o /dev/null -a 1-5%1 --wrap 'touch started ran$SLURM_ARRAY_TASK_ID; until [ -e go ]; do sleep 0.2; done'
await_file started
scancel "${id}_[2-3]"
touch go
result > /dev/null

### ignored_options
run --mail-type=END,FAIL --mail-user=me --hint=multithread --wckey=key --nodes=1-1 --no-requeue --wrap true 2>&1 |
    grep -v '^sbatch: warning: --mail-type has no effect: no notification channel'

### uneven_nodes
run -N2 -n3 --wrap 'echo $SLURM_TASKS_PER_NODE; srun sh -c "echo \$SLURM_PROCID \$SLURM_NODEID" | sort; srun -N1 -n1 echo one'

### srun_outside_of_a_job
show='echo $SLURM_PROCID/$SLURM_NTASKS $SLURM_LOCALID $SLURM_NODEID/$SLURM_JOB_NUM_NODES $SLURM_JOB_ID $SLURM_NTASKS_PER_NODE $(ulimit -n)'
ulimit -Sn 321
srun -N2 --ntasks-per-node=2 -m cyclic sh -c "$show" | sort
srun -n2 -N1 -o 'task-%t' sh -c "$show"
id=$(srun -J failing sh -c 'echo $SLURM_JOB_ID; exit 3'); echo $?
result

### salloc
echo 'echo $SLURM_JOB_ID > id; echo $SLURM_NTASKS [$SLURM_PROCID]; srun printenv SLURM_PROCID | sort; exit 2' > job.sh
salloc -N1 -n2 sh job.sh 2>/dev/null; echo $?
id=$(cat id)
result

### step_from_outside
submit -N1 -n2 --wrap 'touch started; exec sleep 500'
await_start
X=1 srun --jobid $id sh -c 'echo $X $SLURM_JOB_ID $SLURM_NTASKS $SLURM_CPUS_ON_NODE [$SLURM_JOB_NUM_NODES]'
scancel $id
result State
status srun --jobid $id true

### step_options
run -N1 -n2 --wait-all-nodes=1 <<'END'
#!/bin/bash
printf '0 echo first %%t\n* echo other %%t\n' > programs
srun --multi-prog programs | sort
echo in | srun -l -i1 cat
echo in | srun --input none --mpi=none cat
srun -n3 -O --jobid $SLURM_JOB_ID --comment=x echo over
srun -W1 sh -c 'exec sleep $((SLURM_PROCID * 100))'; echo $?
END

### holds
submit -H -t 20 --nice=7 --wrap 'echo ran'
squeue -h -j $id -o '%t %r %y'
scontrol update JobId=$id TimeLimit=10 JobName=new
squeue -h -j $id -o '%j %l'
scontrol release $id
result
submit --begin=2099-01-01T10:00 --wrap true
until squeue -h -j $id -o %r | grep BeginTime; do sleep 1; done
squeue -h --start -j $id -o %S
scancel $id

### singleton
for part in 1 2 3; do submit -J chain -d singleton --wrap "mkdir lock && sleep 1 && echo $part >> order && rmdir lock"; done
result

### array_with_several_nodes
run -N2 -a 1-2%1 --wrap 'mkdir lock && srun echo $SLURM_ARRAY_TASK_ID $SLURM_ARRAY_TASK_COUNT && rmdir lock'

### accepted_options
for options in -Q --test-only --exclusive=user '-N2 -w n1' --ntasks-per-socket=1 '-t9 --time-min=1' '-m block'; do
    status sbatch -o /dev/null $options --wrap true
done
