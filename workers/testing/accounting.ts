// Attributes the edge's work to the request, object and method that caused it, and tracks how long
// each object is awake.
//
// This is part of the simulated Cloudflare (platform.ts). `invocations` tells any code which
// request or event it is running for, and `ledger` adds up what Cloudflare would bill. Importing
// this file also patches `WebSocket.accept` and `ReadableStream`.

import { AsyncLocalStorage } from 'node:async_hooks'
import { type Counter, Ledger, type Usage } from '../../protocol/testing/ledger.ts'
import { clock } from './clock.ts'

/** One invocation: a request to the Worker, or an event in an object. */
export interface Invocation {
  readonly label: string
  readonly object?: ObjectRecord
  /** The calls to objects so far. All invocations that the same request caused share this list. */
  readonly calls: string[]
  /** The longest chain of consecutive object calls that has finished so far. */
  chain: readonly string[]
  objectCalls: number
  /** Calls of `fetch()` and of the Cache API. */
  subrequests: number
}

export const invocations = new AsyncLocalStorage<Invocation>()
export const ledger = new Ledger()

export function newInvocation(
  label: string,
  object?: ObjectRecord,
  calls: string[] = [],
): Invocation {
  return { label, ...(object && { object }), calls, chain: [], objectCalls: 0, subrequests: 0 }
}

export function count(counter: Counter, label: string, amount = 1): void {
  ledger.add(counter, label, amount, Date.now())
}

/** Throws Cloudflare's error if one of these meters has reached its daily limit. */
export function checkLimits(...meters: readonly (keyof Usage)[]): void {
  const message = ledger.findLimitError(Date.now(), ...meters)
  if (message !== undefined) {
    throw new Error(message)
  }
}

/** The simulated platform's record of one object. The record outlives the object's instances. */
export class ObjectRecord {
  /**
   * The time of the object's alarm. It is `unknown` if only workerd knows the time, because the
   * alarm was set before a restart or is being retried.
   */
  alarm: number | 'none' | 'unknown' = 'unknown'
  /** The message that the runtime answers without waking the object. */
  ping: string | undefined
  storedBytes = 0

  #version: number | undefined
  /** Awake time has been billed up to here. */
  #billedUntilMs = 0
  /** One entry for each event, timer or socket that keeps the object awake. */
  readonly #holds = new Set<object>()
  readonly label: string
  readonly binding: string
  readonly id: DurableObjectId

  constructor(label: string, binding: string, id: DurableObjectId) {
    this.label = label
    this.binding = binding
    this.id = id
  }

  /** The deployment that the running instance belongs to. Undefined while the object hibernates. */
  get version(): number | undefined {
    return this.#version
  }

  /** When the alarm is due, or Infinity if we know of none. */
  get alarmDueAtMs(): number {
    return typeof this.alarm === 'number' ? this.alarm : Number.POSITIVE_INFINITY
  }

  /** When an object that is not busy was last busy. */
  get idleSinceMs(): number {
    return this.#billedUntilMs
  }

  get isBusy(): boolean {
    return this.#holds.size > 0
  }

  /** Keeps the object awake until the returned function is called. */
  hold(): () => void {
    const hold = {}
    if (!this.isBusy) {
      this.#billedUntilMs = Date.now()
    }

    this.#holds.add(hold)
    return () => {
      this.billAwakeTime()
      this.#holds.delete(hold)
    }
  }

  billAwakeTime(): void {
    if (!this.isBusy) {
      return
    }

    count('awakeMs', this.label, Date.now() - this.#billedUntilMs)
    this.#billedUntilMs = Date.now()
  }

  /** Called when a new instance starts, which means that any previous one is gone. */
  markStarted(version: number): void {
    this.markStopped()
    this.#version = version
  }

  /** Called when the instance has been destroyed, together with its timers and sockets. */
  markStopped(): void {
    this.billAwakeTime()
    this.#holds.clear()
    this.#version = undefined
  }
}

/** Keeps the object whose code is running awake, until the returned function is called. */
const holdCurrentObject = () => invocations.getStore()?.object?.hold()

// An object cannot hibernate while it has a pending timer.
clock.onTimer = holdCurrentObject

// Nor can it while it has a socket that it accepted without the hibernation API.
const { accept } = WebSocket.prototype
WebSocket.prototype.accept = function (...options) {
  accept.apply(this, options)

  const release = holdCurrentObject()
  if (release !== undefined) {
    for (const end of ['close', 'error'] as const) {
      this.addEventListener(end, release)
    }
  }
}

// workerd pulls a response's body outside the async context of its request. Without this, the work
// of a long stream would escape the limits of its invocation.
const AttributedStream = new Proxy(ReadableStream, {
  construct(Stream, args, newTarget) {
    const source: { pull?: (controller: unknown) => unknown } | undefined = args[0]
    const invocation = invocations.getStore()
    if (source?.pull !== undefined && invocation !== undefined) {
      const pull = source.pull.bind(source)
      source.pull = (controller) => invocations.run(invocation, () => pull(controller))
    }

    return Reflect.construct(Stream, args, newTarget)
  },
})
Object.assign(globalThis, { ReadableStream: AttributedStream })
