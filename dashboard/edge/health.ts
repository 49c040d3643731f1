// Polls /health while the page is visible, to show whether the edge is up.

import { findQuotaProblemInResponse } from '../../protocol/core/edge/allowance/quota.ts'
import { Store } from '../ui/store.ts'

/** `down` means that the edge does not respond. A status with a reason is the edge's own. */
export type EdgeHealth =
  | { readonly kind: 'up'; readonly roundTripMs: number }
  | { readonly kind: Problem; readonly reason: string }
  | { readonly kind: 'checking' | 'down' }

const PROBLEMS = ['quota', 'unavailable', 'overloaded', 'unknown'] as const
type Problem = (typeof PROBLEMS)[number]

/** A healthy edge is polled rarely, because each check may cost a Durable Object request. */
const EVERY_MS = 60_000
const EVERY_WHILE_NOT_UP_MS = 2_000
const TIMEOUT_MS = 6_000

export const edgeHealth = new Store<EdgeHealth>({ kind: 'checking' })

let timer: ReturnType<typeof setTimeout> | undefined
let isPolling = false

export function watchHealth(): void {
  document.addEventListener('visibilitychange', checkHealth)
  window.addEventListener('online', checkHealth)
  window.addEventListener('offline', checkHealth)
  checkHealth()
}

/** Checks immediately. Call this when there is a sign that the edge has gone down or come back. */
export function checkHealth(): void {
  schedule(0)
}

function schedule(inMs: number): void {
  clearTimeout(timer)
  if (!document.hidden) {
    timer = setTimeout(() => void poll(), inMs)
  }
}

async function poll(): Promise<void> {
  if (isPolling) {
    return
  }

  isPolling = true
  const health = await readHealth()
  isPolling = false
  edgeHealth.set(health)

  const mayRecoverSoon = health.kind === 'overloaded' || health.kind === 'down'
  schedule(mayRecoverSoon ? EVERY_WHILE_NOT_UP_MS : EVERY_MS)
}

async function readHealth(): Promise<EdgeHealth> {
  const startedAtMs = performance.now()
  try {
    const response = await fetch('health', {
      cache: 'no-store',
      signal: AbortSignal.timeout(TIMEOUT_MS),
    })
    const body = await response.text()
    const quotaProblem = findQuotaProblemInResponse(response.status, body)
    if (quotaProblem !== undefined) {
      return { kind: 'quota', reason: quotaProblem }
    }

    const { status, reason } = JSON.parse(body) as Partial<Record<string, string>>
    if (status === 'ok') {
      return { kind: 'up', roundTripMs: performance.now() - startedAtMs }
    }

    // Without one of these statuses, something else has answered.
    const kind = PROBLEMS.find((problem) => problem === status)
    return kind === undefined ? { kind: 'down' } : { kind, reason: String(reason) }
  } catch {
    return { kind: 'down' }
  }
}
