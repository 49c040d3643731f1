// Identifies this isolate, one of the many in which an edge runs, in its metrics and traces.

interface Isolate {
  readonly name: string
  readonly startedAtMs: number
}

let thisIsolate: Isolate | undefined

/**
 * Names this isolate and records its start time, unless that has been done. It must be called in a
 * request, because a Worker has no clock or randomness during startup.
 */
export function ensureIsolateStarted(): Isolate {
  thisIsolate ??= { name: crypto.randomUUID().slice(0, 8), startedAtMs: Date.now() }
  return thisIsolate
}
