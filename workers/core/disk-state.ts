// Remembers whether `waypost serve` has reported that its disk is nearly full.

import { DISK_NEARLY_FULL } from '../../protocol/core/edge/allowance/full-disk.ts'

export function setDiskNearlyFull(isNearlyFull: boolean): void {
  Reflect.set(globalThis, DISK_NEARLY_FULL, isNearlyFull)
}

export function isDiskNearlyFull(): boolean {
  return Reflect.get(globalThis, DISK_NEARLY_FULL) === true
}
