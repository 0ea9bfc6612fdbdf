// A stand-in for libnvidia-ml.so.1, with NVML's documented signatures and error codes.
//
// Each value is the file $NVML_STUB_DIR/GPU.NAME, where slice S of GPU G is GPU 100 * (G + 1) + S.
// An absent file means "not supported". GPU.error fails all calls for that GPU, and all.hang blocks.
// With -DWITH_HEADER and NVIDIA's nvml.h on the include path, the compiler checks the signatures.
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#ifdef WITH_HEADER
#include <nvml.h>
#else
typedef int nvmlReturn_t, nvmlEnableState_t;
typedef void *nvmlDevice_t, *nvmlEventSet_t;
typedef unsigned long long u64;
typedef struct { unsigned gpu, memory; } nvmlUtilization_t;
typedef struct { u64 total, free, used; } nvmlMemory_t;
typedef struct { unsigned version; u64 total, reserved, free, used; } nvmlMemory_v2_t;
typedef struct { unsigned pid; u64 usedGpuMemory; unsigned instances[2]; } nvmlProcessInfo_t;
typedef struct { unsigned pid; u64 timeStamp; unsigned smUtil, memUtil, encUtil, decUtil; } nvmlProcessUtilizationSample_t;
typedef struct { nvmlDevice_t device; u64 eventType, eventData; unsigned instances[2]; } nvmlEventData_t;
typedef struct {
  unsigned fieldId, scopeId;
  long long times[2];
  int valueType, nvmlReturn;
  union { unsigned uiVal; u64 ullVal; } value;
} nvmlFieldValue_t;
typedef struct { unsigned char clusterUuid[16]; int status; unsigned cliqueId; unsigned char state; } nvmlGpuFabricInfo_t;
#endif

enum { OK, NOT_SUPPORTED = 3, NOT_FOUND = 6, INSUFFICIENT_SIZE = 7, TIMEOUT = 10, VERSION_MISMATCH = 25 };
enum { XID_EVENT = 8, RECOVERY_FIELD = 230, MAX_GPUS = 100 };

#define HANDLE(gpu) ((nvmlDevice_t)((long)(gpu) + 1))
#define GPU(handle) ((long)(handle) - 1)
#define ALL ((nvmlDevice_t)0)
#define TRY(call) do { int code = (call); if (code) return code; } while (0)

static char text[4096], watched[MAX_GPUS];

static const char *path(nvmlDevice_t device, const char *name) {
  static char found[4096];
  const char *directory = getenv("NVML_STUB_DIR");
  if (device == ALL) snprintf(found, sizeof found, "%s/all.%s", directory, name);
  else snprintf(found, sizeof found, "%s/%ld.%s", directory, GPU(device), name);
  return found;
}

static int load(nvmlDevice_t device, const char *name) {
  FILE *file = fopen(path(device, name), "r");
  if (!file) return 0;
  text[fread(text, 1, sizeof text - 1, file)] = 0;
  fclose(file);
  return 1;
}

static int check(nvmlDevice_t device) {
  while (load(ALL, "hang")) usleep(50000);
  if (load(ALL, "crash")) _exit(139);
  return load(device, "error") ? atoi(text) : OK;
}

static int fetch(nvmlDevice_t device, const char *name) {
  TRY(check(device));
  return load(device, name) ? OK : NOT_SUPPORTED;
}

static int number(nvmlDevice_t device, const char *name, unsigned *value) {
  TRY(fetch(device, name));
  *value = strtoul(text, NULL, 10);
  return OK;
}

static int string(nvmlDevice_t device, const char *name, char *value, unsigned length) {
  TRY(fetch(device, name));
  return snprintf(value, length, "%s", text) < (int)length ? OK : INSUFFICIENT_SIZE;
}

// The file lists pairs of a process ID and its megabytes.
static int processes(nvmlDevice_t device, const char *name, unsigned *count, nvmlProcessInfo_t *list) {
  TRY(fetch(device, name));
  unsigned room = *count, pid, used_mb;
  *count = 0;
  for (int at = 0, step; sscanf(text + at, "%u %u%n", &pid, &used_mb, &step) == 2; at += step, ++*count)
    if (*count < room) list[*count] = (nvmlProcessInfo_t){pid, (unsigned long long)used_mb << 20};
  return *count > room ? INSUFFICIENT_SIZE : OK;
}

const char *nvmlErrorString(nvmlReturn_t code) { return "Stub Error"; }
nvmlReturn_t nvmlInitWithFlags(unsigned flags) { return check(ALL); }
nvmlReturn_t nvmlShutdown(void) { return OK; }
nvmlReturn_t nvmlSystemGetDriverVersion(char *value, unsigned size) { return string(ALL, "driver", value, size); }
nvmlReturn_t nvmlDeviceGetCount_v2(unsigned *count) { return number(ALL, "count", count); }
nvmlReturn_t nvmlDeviceGetHandleByIndex_v2(unsigned index, nvmlDevice_t *d) { return check(*d = HANDLE(index)); }
nvmlReturn_t nvmlDeviceGetUUID(nvmlDevice_t d, char *value, unsigned size) { return string(d, "uuid", value, size); }
nvmlReturn_t nvmlDeviceGetName(nvmlDevice_t d, char *value, unsigned size) { return string(d, "model", value, size); }
nvmlReturn_t nvmlDeviceGetMinorNumber(nvmlDevice_t d, unsigned *minor) { return number(d, "minor", minor); }
nvmlReturn_t nvmlDeviceGetMaxMigDeviceCount(nvmlDevice_t d, unsigned *count) { *count = 7; return check(d); }
nvmlReturn_t nvmlDeviceGetMigMode(nvmlDevice_t d, unsigned *mode, unsigned *next) { return number(d, "mig", mode); }
nvmlReturn_t nvmlEventSetCreate(nvmlEventSet_t *set) { *set = (nvmlEventSet_t)watched; return OK; }

nvmlReturn_t nvmlDeviceGetMigDeviceHandleByIndex(nvmlDevice_t d, unsigned index, nvmlDevice_t *slice) {
  return load(*slice = HANDLE(MAX_GPUS * (GPU(d) + 1) + index), "uuid") ? OK : NOT_FOUND;
}

nvmlReturn_t nvmlDeviceGetUtilizationRates(nvmlDevice_t d, nvmlUtilization_t *rates) {
  return number(d, "utilization", &rates->gpu);
}

nvmlReturn_t nvmlDeviceGetEncoderUtilization(nvmlDevice_t d, unsigned *percent, unsigned *period) {
  return number(d, "encoder", percent);
}

nvmlReturn_t nvmlDeviceGetDecoderUtilization(nvmlDevice_t d, unsigned *percent, unsigned *period) {
  return number(d, "decoder", percent);
}

nvmlReturn_t nvmlDeviceGetMemoryInfo(nvmlDevice_t d, nvmlMemory_t *memory) {
  unsigned total_mb, used_mb;
  TRY(number(d, "total_mb", &total_mb));
  TRY(number(d, "used_mb", &used_mb));
  memory->total = (unsigned long long)total_mb << 20;
  memory->used = (unsigned long long)used_mb << 20;
  return OK;
}

#ifndef OLD_DRIVER
nvmlReturn_t nvmlDeviceGetMemoryInfo_v2(nvmlDevice_t d, nvmlMemory_v2_t *memory) {
  nvmlMemory_t plain;
  if (memory->version != (sizeof *memory | 2 << 24)) return VERSION_MISMATCH;
  TRY(nvmlDeviceGetMemoryInfo(d, &plain));
  memory->total = plain.total;
  memory->used = plain.used;
  return OK;
}
#define PROCESSES(kind) nvmlDeviceGet##kind##RunningProcesses_v3
#else
#define PROCESSES(kind) nvmlDeviceGet##kind##RunningProcesses_v2
#endif

nvmlReturn_t PROCESSES(Compute)(nvmlDevice_t d, unsigned *count, nvmlProcessInfo_t *list) {
  return processes(d, "compute", count, list);
}

nvmlReturn_t PROCESSES(Graphics)(nvmlDevice_t d, unsigned *count, nvmlProcessInfo_t *list) {
  return processes(d, "graphics", count, list);
}

nvmlReturn_t PROCESSES(MPSCompute)(nvmlDevice_t d, unsigned *count, nvmlProcessInfo_t *list) {
  return processes(d, "mps", count, list);
}

// The file lists pairs of a process ID and its utilization.
nvmlReturn_t nvmlDeviceGetProcessUtilization(nvmlDevice_t d, nvmlProcessUtilizationSample_t *list,
                                             unsigned *count, unsigned long long since) {
  TRY(fetch(d, "loads"));
  unsigned room = *count, pid, percent;
  *count = 0;
  for (int at = 0, step; sscanf(text + at, "%u %u%n", &pid, &percent, &step) == 2; at += step, ++*count)
    if (*count < room) list[*count] = (nvmlProcessUtilizationSample_t){pid, since + 1, percent};
  return *count > room ? INSUFFICIENT_SIZE : *count ? OK : NOT_FOUND;
}

nvmlReturn_t nvmlDeviceGetGpuFabricInfo(nvmlDevice_t d, nvmlGpuFabricInfo_t *info) {
  unsigned state;
  TRY(number(d, "fabric", &state));
  *info = (nvmlGpuFabricInfo_t){.state = state};
  return OK;
}

nvmlReturn_t nvmlDeviceGetRetiredPagesPendingStatus(nvmlDevice_t d, nvmlEnableState_t *pending) {
  return number(d, "retiring", (unsigned *)pending);
}

nvmlReturn_t nvmlDeviceGetRemappedRows(nvmlDevice_t d, unsigned *correctable, unsigned *uncorrectable,
                                       unsigned *pending, unsigned *failed) {
  *pending = 1;
  return number(d, "remap_failed", failed);
}

nvmlReturn_t nvmlDeviceGetFieldValues(nvmlDevice_t d, int count, nvmlFieldValue_t *fields) {
  for (; count--; fields++)
    fields->nvmlReturn = number(d, fields->fieldId == RECOVERY_FIELD ? "recovery" : "", &fields->value.uiVal);
  return OK;
}

nvmlReturn_t nvmlDeviceRegisterEvents(nvmlDevice_t d, unsigned long long types, nvmlEventSet_t set) {
  watched[GPU(d)] = types & XID_EVENT;
  return check(d);
}

nvmlReturn_t nvmlEventSetWait_v2(nvmlEventSet_t set, nvmlEventData_t *event, unsigned timeout_ms) {
  for (int gpu = 0; gpu < MAX_GPUS; gpu++)
    if (watched[gpu] && load(HANDLE(gpu), "xid")) {
      *event = (nvmlEventData_t){HANDLE(gpu), XID_EVENT, atoi(text)};
      return unlink(path(HANDLE(gpu), "xid"));
    }
  return TIMEOUT;
}
