// An alarm for renewing leases. It is separate from clock.ts because a chat does not
// need it.

import { type Alarm, leaseClockMs, nowMs, setAlarm, watchClock } from './clock.ts'

/**
 * Calls `ring` when `leaseClockMs` reaches `atMs`. If that happens during sleep, the alarm fires
 * soon after the device wakes.
 */
export function setLeaseAlarm(atMs: number, ring: () => void): Alarm {
  const arm = () =>
    setAlarm(nowMs() + atMs - leaseClockMs(), () => {
      stopWatching()
      ring()
    })

  let alarm = arm()
  const stopWatching = watchClock(() => {
    alarm.cancel()
    alarm = arm()
  })
  const cancel = () => {
    alarm.cancel()
    stopWatching()
  }

  return { atMs, cancel }
}
