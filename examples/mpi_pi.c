/* Compute pi on any number of ranks: an example for `mesos-py mpi`.
 *
 *   mesos-py local --agents 2 --port 5060 &
 *   mpicc.mpich -O2 -o pi examples/mpi_pi.c
 *   mesos-py mpi run -n 4 --file pi ./pi 1000000
 *
 * For Open MPI, compile with mpicc.openmpi and pass --backend openmpi.
 */
#include <mpi.h>
#include <stdio.h>
#include <stdlib.h>

int main(int argc, char **argv) {
    int rank, size, length;
    char host[MPI_MAX_PROCESSOR_NAME];
    long steps = argc > 1 ? atol(argv[1]) : 1000000;
    double partial = 0, pi = 0;

    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    MPI_Get_processor_name(host, &length);

    /* Integrate 4 / (1 + x^2) from 0 to 1, distributing the strips round-robin over ranks. */
    for (long i = rank; i < steps; i += size) {
        double x = (i + 0.5) / steps;
        partial += 4 / (1 + x * x) / steps;
    }
    MPI_Reduce(&partial, &pi, 1, MPI_DOUBLE, MPI_SUM, 0, MPI_COMM_WORLD);

    printf("on %s: %ld strips\n", host, (steps - rank + size - 1) / size);
    if (rank == 0) printf("pi is about %.6f\n", pi);
    MPI_Finalize();
    return 0;
}
