// Whether the edge answers. Asks /health again and again while the page is visible.

import { quotaProblemOfResponse } from '../../protocol/core/edge/budget/quota.ts'

/** `degraded`: the edge answers, but does not reach all of its objects. `quota`: a budget or a limit of its plan is used up. */
export type Health =
  | { readonly kind: 'up'; readonly roundTripMs: number }
  | { readonly kind: 'quota'; readonly reason: string }
  | { readonly kind: 'degraded' | 'down' }

/** A check that reaches the edge may cost an object request. */
const EVERY_MS = 60_000
const EVERY_WHILE_NOT_UP_MS = 2_000
const TIMEOUT_MS = 6_000

let listener: (health: Health) => void = () => {}
let timer: ReturnType<typeof setTimeout> | undefined
let isAsking = false

export function watchHealth(changed: (health: Health) => void): void {
  listener = changed
  document.addEventListener('visibilitychange', checkHealth)
  window.addEventListener('online', checkHealth)
  window.addEventListener('offline', checkHealth)
  checkHealth()
}

/** Asks at once. Call it when something suggests that the edge went away or came back. */
export function checkHealth(): void {
  plan(0)
}

function plan(inMs: number): void {
  clearTimeout(timer)
  if (!document.hidden) timer = setTimeout(() => void ask(), inMs)
}

async function ask(): Promise<void> {
  if (isAsking) return
  isAsking = true
  const health = await readHealth()
  isAsking = false
  listener(health)
  plan(health.kind === 'up' || health.kind === 'quota' ? EVERY_MS : EVERY_WHILE_NOT_UP_MS)
}

async function readHealth(): Promise<Health> {
  const startedAtMs = performance.now()
  try {
    const response = await fetch('health', { cache: 'no-store', signal: AbortSignal.timeout(TIMEOUT_MS) })
    const body = await response.text()
    const limit = quotaProblemOfResponse(response.status, body)
    if (limit !== undefined) return { kind: 'quota', reason: limit }
    const { status, reason } = JSON.parse(body) as { status?: unknown; reason?: unknown }
    if (status === 'ok') return { kind: 'up', roundTripMs: performance.now() - startedAtMs }
    if (status === 'quota') return { kind: status, reason: String(reason) }
    return { kind: typeof status === 'string' ? 'degraded' : 'down' }
  } catch {
    return { kind: 'down' }
  }
}
