/* Stands for libcpg and libcmap. The answers are files in $FAKE_COROSYNC, which pmxcfs_cluster.py writes. */

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

enum { CS_OK = 1, CS_ERR_NOT_EXIST = 12, MEMBER_BYTES = 12 };

static int read_answer(const char *name, void *value, size_t *size) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%s", getenv("FAKE_COROSYNC"), name);
    FILE *file = fopen(path, "r");
    if (!file) return CS_ERR_NOT_EXIST;
    *size = fread(value, 1, *size, file);
    fclose(file);
    return CS_OK;
}

int cmap_initialize(uint64_t *handle) { return CS_OK; }
int cpg_initialize(uint64_t *handle, void *callbacks) { return CS_OK; }

int cmap_get(uint64_t handle, const char *key, void *value, size_t *size, void *type) {
    return read_answer(key, value, size);
}

/* All callers get the view of the first member, like a node whose corosync has not noticed yet that it is cut off. */
int cpg_local_get(uint64_t handle, uint32_t *node_id) {
    size_t size = sizeof *node_id;
    return read_answer("group", node_id, &size);
}

int cpg_membership_get(uint64_t handle, void *name, void *members, int *count) {
    size_t size = *count * MEMBER_BYTES;
    int code = read_answer("group", members, &size);
    *count = size / MEMBER_BYTES;
    return code;
}
