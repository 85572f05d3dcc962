/* The C client's ephemeral znodes, watches and multi while the leader is killed. Arguments: the servers, and the leader's process id. */
#define THREADED
#include <assert.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <zookeeper/zookeeper.h>

static atomic_int changes;

static void watcher(zhandle_t *handle, int type, int state, const char *path, void *context) {
    changes += type == ZOO_CHANGED_EVENT;
}

int main(int count, char **arguments) {
    char name[64];
    struct Stat stat;
    zoo_op_t ops[2];
    zoo_op_result_t results[2];

    alarm(60);
    zoo_set_debug_level(0);
    zhandle_t *handle = zookeeper_init(arguments[1], watcher, 20000, NULL, NULL, 0);
    while (zoo_state(handle) != ZOO_CONNECTED_STATE) usleep(10000);
    assert(zoo_create(handle, "/c-", "a", 1, &ZOO_OPEN_ACL_UNSAFE, ZOO_EPHEMERAL_SEQUENTIAL, name, sizeof name) == ZOK);
    assert(zoo_exists(handle, name, 1, &stat) == ZOK);

    assert(kill(atoi(arguments[2]), SIGKILL) == 0);
    sleep(1);
    while (zoo_exists(handle, name, 0, &stat) != ZOK) usleep(50000);
    assert(stat.ephemeralOwner == zoo_client_id(handle)->client_id);

    zoo_check_op_init(&ops[0], name, 0);
    zoo_set_op_init(&ops[1], name, "bc", 2, -1, &stat);
    assert(zoo_multi(handle, 2, ops, results) == ZOK && stat.version == 1 && stat.dataLength == 2);
    assert(zoo_multi(handle, 2, ops, results) == ZBADVERSION && results[1].err == ZRUNTIMEINCONSISTENCY);
    while (changes != 1) usleep(10000);
    assert(zookeeper_close(handle) == ZOK);
    puts("ok: the C client's session and watch have survived");
}
