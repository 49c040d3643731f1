// Remembers whether `waypost serve` has reported that its disk is nearly full. The flag is global,
// because the wrapper that receives the reports (../self-hosted.ts) has its own copy of this
// module.

const IS_NEARLY_FULL = Symbol.for('waypost.isDiskNearlyFull')

export function setDiskNearlyFull(isNearlyFull: boolean): void {
  Reflect.set(globalThis, IS_NEARLY_FULL, isNearlyFull)
}

export function isDiskNearlyFull(): boolean {
  return Reflect.get(globalThis, IS_NEARLY_FULL) === true
}
