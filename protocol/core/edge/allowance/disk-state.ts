// Remembers whether `waypost serve` has reported that its disk is nearly full. The flag is global,
// because the wrapper that receives the reports (workers/self-hosted.ts) has its own copy of this
// module. Under that command, the Worker and all of its objects share one isolate.

const IS_NEARLY_FULL = Symbol.for('waypost.isDiskNearlyFull')

export function setDiskNearlyFull(isNearlyFull: boolean): void {
  Reflect.set(globalThis, IS_NEARLY_FULL, isNearlyFull)
}

export function isDiskNearlyFull(): boolean {
  return Reflect.get(globalThis, IS_NEARLY_FULL) === true
}
