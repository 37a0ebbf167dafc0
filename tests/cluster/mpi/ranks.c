/* Each rank prints "rank/size sum-of-all-ranks ranks-on-its-node".
 *   ranks abort        rank 1 calls MPI_Abort with 7
 *   ranks leave        rank 1 exits with 7
 *   ranks until FILE   each rank prints "rank round sum" ten times a second, until the file exists
 */
#include <mpi.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static int add_up(int value) {
    int sum;
    MPI_Allreduce(&value, &sum, 1, MPI_INT, MPI_SUM, MPI_COMM_WORLD);
    return sum;
}

int main(int argc, char **argv) {
    const char *mode = argc > 1 ? argv[1] : "";
    int rank, size, local_size;
    MPI_Comm node;

    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (rank == 1 && !strcmp(mode, "abort")) MPI_Abort(MPI_COMM_WORLD, 7);
    if (rank == 1 && !strcmp(mode, "leave")) _exit(7);

    if (!strcmp(mode, "until")) {
        int round = 0;
        for (; !add_up(access(argv[2], F_OK) == 0); round++) {
            printf("%d %d %d\n", rank, round, add_up(rank + round));
            fflush(stdout);
            usleep(100000);
        }
        printf("%d ends after %d\n", rank, round);
    } else {
        MPI_Comm_split_type(MPI_COMM_WORLD, MPI_COMM_TYPE_SHARED, 0, MPI_INFO_NULL, &node);
        MPI_Comm_size(node, &local_size);
        printf("%d/%d %d %d\n", rank, size, add_up(rank), local_size);
    }
    return MPI_Finalize();
}
