// Timers on the monotonic clock that stay punctual in a hidden page. Import them from clock.ts.
//
// Browsers throttle the timers of a hidden page to one per minute, and peers would conclude that
// the page has disconnected. The timers of a Worker are not throttled. So while the page is hidden,
// a Worker (the *ticker*) wakes us every second to fire the alarms that are due.

import { nowMs, TIMER_MAX_MS } from './monotonic-time.ts'

export interface Alarm {
  readonly atMs: number
  cancel(): void
}

interface PendingAlarm extends Alarm {
  readonly ring: () => void
}

const TICKER_SOURCE = 'setInterval(() => postMessage(0), 1000)'

const pendingAlarms = new Set<PendingAlarm>()
let ticker: Worker | undefined
let isWatchingVisibility = false

/** Called on each message of the ticker, before the alarms that are due. */
export const tickListeners = new Set<() => void>()

/**
 * Calls `ring` when `nowMs` reaches `atMs`. Unlike a plain timer, the alarm is at most about a
 * second late, even in a hidden page.
 */
export function setAlarm(atMs: number, ring: () => void): Alarm {
  let timer: ReturnType<typeof setTimeout>
  const cancel = () => {
    clearTimeout(timer)
    pendingAlarms.delete(alarm)
  }
  const alarm = { atMs, cancel, ring }

  // An alarm that is further away than one timer can wait needs several timers in a row.
  const startTimer = () => {
    const delayMs = Math.max(0, atMs - nowMs())
    timer =
      delayMs > TIMER_MAX_MS
        ? setTimeout(startTimer, TIMER_MAX_MS)
        : setTimeout(() => fire(alarm), delayMs)
  }

  startTimer()
  pendingAlarms.add(alarm)

  if (typeof document !== 'undefined') {
    if (!isWatchingVisibility) {
      isWatchingVisibility = true
      document.addEventListener('visibilitychange', startTickerIfHidden)
    }

    startTickerIfHidden()
  }

  return alarm
}

function fire(alarm: PendingAlarm): void {
  alarm.cancel()
  alarm.ring()
}

function startTickerIfHidden(): void {
  if (!document.hidden || ticker !== undefined) {
    return
  }

  try {
    const url = URL.createObjectURL(new Blob([TICKER_SOURCE], { type: 'text/javascript' }))
    ticker = new Worker(url)
    URL.revokeObjectURL(url)

    ticker.onmessage = onTick

    // Some browsers refuse a Worker with this event instead of throwing. The page must not see that
    // as its own error. We keep the dead Worker in `ticker`, so that we do not try again.
    ticker.onerror = (event) => event.preventDefault()
  } catch {
    // The page's content security policy forbids Workers, so we have to rely on the throttled
    // timers.
  }
}

function onTick(): void {
  for (const listener of tickListeners) {
    listener()
  }

  fireDueAlarms()

  if (pendingAlarms.size === 0 || !document.hidden) {
    ticker?.terminate()
    ticker = undefined
  }
}

function fireDueAlarms(): void {
  for (const alarm of [...pendingAlarms]) {
    // An earlier alarm of this loop may have cancelled this one.
    if (alarm.atMs <= nowMs() && pendingAlarms.has(alarm)) {
      fire(alarm)
    }
  }
}
