/* Starts one node, which prints "ready" when it listens or has connected, and ends with its parent. */
#include "floor.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <sys/prctl.h>

int main(int argc, char **argv) {
    if (argc != 5) {
        fputs("usage: floor LOG_FILE LEADER_PORT NODES REPLICA_ID, where replica 0 leads\n", stderr);
        return 2;
    }
    int port = atoi(argv[2]), nodes = atoi(argv[3]), replica_id = atoi(argv[4]);
    bool is_leader = replica_id == 0;
    signal(SIGPIPE, SIG_IGN);
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    batch_init();
    log_open(argv[1], is_leader);

    struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int endpoint = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    CHECK(!setsockopt(endpoint, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on));
    CHECK(!setsockopt(endpoint, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on));
    if (is_leader) CHECK(!bind(endpoint, (struct sockaddr *)&address, sizeof address) && !listen(endpoint, SOMAXCONN));
    else CHECK(!connect(endpoint, (struct sockaddr *)&address, sizeof address));
    puts("ready");
    fflush(stdout);

    if (is_leader) leader_run(endpoint, port, nodes - 1);
    else follower_run(endpoint, replica_id);
    return 0;
}
