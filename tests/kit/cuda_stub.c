// A stand-in for libcuda.so.1. Like CUDA, it numbers the GPUs whose nodes it may open, and then
// applies a CUDA_VISIBLE_DEVICES of one index. NODES is the path of FakeDevices' nodes, with a %d.
// If the file $NVML_STUB_DIR/all.cuda exists, cuInit fails with the code in it.
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { OK, NO_DEVICE = 100 };
static int gpus[16], count, pattern;

int cuInit(unsigned flags) {
  char path[4096], *visible = getenv("CUDA_VISIBLE_DEVICES");
  snprintf(path, sizeof path, "%s/all.cuda", getenv("NVML_STUB_DIR") ?: "");
  FILE *file = fopen(path, "r");
  int code;
  if (file && fscanf(file, "%d", &code) == 1) return code;
  for (int gpu = 0, index = 0; gpu < 16; gpu++) {
    snprintf(path, sizeof path, NODES, gpu);
    if (open(path, O_RDONLY) < 0 && errno == ENXIO && (!visible || index++ == atoi(visible))) gpus[count++] = gpu;
  }
  return count ? OK : NO_DEVICE;
}

int cuDeviceGetUuid_v2(unsigned char *uuid, int device) {
  memcpy(uuid, (unsigned char[16]){[3] = gpus[device], [6] = 0x40, [8] = 0x80}, 16);
  return OK;
}

int cuDeviceGetCount(int *found) { *found = count; return OK; }
int cuDeviceGet(int *device, int index) { *device = index; return OK; }
int cuMemsetD8_v2(size_t memory, unsigned char value, size_t size) { pattern = value; return OK; }
int cuMemcpyDtoH_v2(void *copy, size_t memory, size_t size) { memset(copy, pattern, size); return OK; }
int cuCtxSynchronize(void) { return usleep(10000); }
int cuDevicePrimaryCtxRetain() { return OK; }
int cuCtxSetCurrent() { return OK; }
int cuMemAlloc_v2() { return OK; }
int cuModuleLoadData() { return OK; }
int cuModuleGetFunction() { return OK; }
int cuLaunchKernel() { return OK; }
