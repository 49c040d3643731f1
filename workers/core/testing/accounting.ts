// Attributes the edge's work to the request, object and method that caused it, and tracks how long
// each object is awake.
//
// This is part of the simulated Cloudflare (platform.ts). `invocations` tells any code which
// request or event it is running for, and `ledger` adds up what Cloudflare would bill.

import { AsyncLocalStorage } from 'node:async_hooks'
import { parseServiceObjectName } from '../../../protocol/core/edge/service-object.ts'
import { BillingLedger, type Counter, type Usage } from '../../../protocol/core/testing/ledger.ts'
import { clock } from './clock.ts'

/** One invocation: a request to the Worker, or an event in an object. */
export interface Invocation {
  /** Names the work in the ledger, such as `SignalingRoom.fetch`. Calls are listed by label too. */
  readonly label: string
  readonly object?: ObjectRecord
  /** The nested invocations that have led to this one, ending with its own label. */
  readonly stack: readonly string[]
  /**
   * Every object call that the original request has caused. All its invocations share this list.
   */
  readonly allCalls: string[]
  /** The longest run of finished calls that followed one another, and so each cost a round trip. */
  longestChain: readonly string[]
  /** How many objects this invocation itself has called. Cloudflare limits that. */
  ownCallCount: number
  /** How often it has called `fetch()` or the Cache API. Cloudflare limits that too. */
  subrequests: number
}

export const invocations = new AsyncLocalStorage<Invocation>()
export const ledger = new BillingLedger()

export function newInvocation(
  label: string,
  object?: ObjectRecord,
  allCalls: string[] = [],
  callerStack: readonly string[] = [],
): Invocation {
  return {
    label,
    stack: [...callerStack, label],
    ...(object && { object }),
    allCalls,
    longestChain: [],
    ownCallCount: 0,
    subrequests: 0,
  }
}

/** Records raw events, such as calls or alarms. The ledger derives the billed `Usage` from them. */
export function count(counter: Counter, label: string, amount = 1): void {
  ledger.add(counter, label, amount, Date.now())
}

/** Throws Cloudflare's error if one of these kinds of usage has reached its daily limit. */
export function throwIfAtLimit(...kinds: readonly (keyof Usage)[]): void {
  const message = ledger.findLimitError(Date.now(), ...kinds)
  if (message !== undefined) {
    throw new Error(message)
  }
}

/** The simulated platform's record of one object. The record outlives the object's instances. */
export class ObjectRecord {
  /**
   * The time of the object's alarm on the test's clock. It is `unknown` if only workerd knows the
   * time, because the alarm was set before a restart or is being retried.
   */
  alarm: number | 'none' | 'unknown' = 'unknown'
  /** The text of the ping that the runtime answers without waking the object. */
  pingText: string | undefined
  storedBytes = 0
  /** The `stack` of the object's newest event, to which Cloudflare attributes all of its calls. */
  newestStack: readonly string[] = []

  #deploymentVersion: number | undefined
  /** Awake time has been billed up to here. */
  #billedUntilMs = 0
  #idleSinceMs = 0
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

  get isRunning(): boolean {
    return this.#deploymentVersion !== undefined
  }

  /** Undefined unless the object is running. */
  get deploymentVersion(): number | undefined {
    return this.#deploymentVersion
  }

  /** When the alarm is due, or Infinity if we know of none. */
  get alarmDueAtMs(): number {
    return typeof this.alarm === 'number' ? this.alarm : Number.POSITIVE_INFINITY
  }

  /** When the instance started or its last hold ended. It means nothing while `isBusy`. */
  get idleSinceMs(): number {
    return this.#idleSinceMs
  }

  get isBusy(): boolean {
    return this.#holds.size > 0
  }

  /** Keeps the object awake until the returned function is called. */
  keepAwake(): () => void {
    const hold = {}
    if (!this.isBusy) {
      this.#billedUntilMs = Date.now()
    }

    this.#holds.add(hold)
    return () => {
      this.billAwakeTime()
      if (this.#holds.delete(hold)) {
        this.#idleSinceMs = Date.now()
      }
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
  markStarted(deploymentVersion: number): void {
    this.markStopped()
    this.#deploymentVersion = deploymentVersion
    this.#idleSinceMs = Date.now()
  }

  /** Called when the instance has been destroyed, together with its timers and sockets. */
  markStopped(): void {
    if (this.isBusy) {
      this.billAwakeTime()
      this.#idleSinceMs = Date.now()
    }

    this.#holds.clear()
    this.#deploymentVersion = undefined
  }
}

// ---- all objects --------------------------------------------------------------------------------

// Both ends of a call share this state. object-calls.ts is the caller's end, and object-host.ts is
// the object's.

/** Carries the id of a call that is made with `fetch`. */
export const CALL_HEADER = 'waypost-test-call'

/** The records of all objects, keyed by object id. */
export const objects = new Map<string, ObjectRecord>()
/**
 * The calls in progress, keyed by call id. The caller creates the callee's invocation and sends the
 * id with the call, so that the object can find that invocation here. Running alarms count too.
 */
export const callsInProgress = new Map<string, Invocation>()

export function getOrCreateRecord(
  className: string,
  binding: string,
  id: DurableObjectId,
): ObjectRecord {
  const label = getLabel(className, id)
  const record = objects.get(`${id}`) ?? new ObjectRecord(label, binding, id)
  objects.set(`${id}`, record)

  return record
}

/** All services share one class, so the label of such an object also names its service. */
function getLabel(className: string, id: DurableObjectId): string {
  if (className !== 'ServiceObject') {
    return className
  }

  const { service } = parseServiceObjectName(id.name ?? '')
  return service ? `${className}#${service}` : className
}

/** The label of a service's object is its class, followed by `#` and the name of the service. */
export function isOfClass({ label }: ObjectRecord, className: string): boolean {
  return label === className || label.startsWith(`${className}#`)
}

// ---- work that outlasts its event ---------------------------------------------------------------

// The runtime is patched so that we also notice timers, sockets and streams.

export function installAttributionPatches(): void {
  // An object cannot hibernate while it has a pending timer.
  clock.setTimerHook(keepCurrentObjectAwake)

  patchAccept()
  patchReadableStream()
}

/** Keeps the object whose code is running awake, until the returned function is called. */
function keepCurrentObjectAwake(): (() => void) | undefined {
  return invocations.getStore()?.object?.keepAwake()
}

/**
 * An object cannot hibernate while it has a socket that it accepted without the hibernation API.
 */
function patchAccept(): void {
  const { accept } = WebSocket.prototype

  WebSocket.prototype.accept = function (...options) {
    accept.apply(this, options)

    const release = keepCurrentObjectAwake()
    if (release !== undefined) {
      this.addEventListener('close', release)
      this.addEventListener('error', release)
    }
  }
}

/**
 * workerd pulls a response's body outside the async context of its request. Without this patch, the
 * work of a long stream would escape the limits of that request.
 */
function patchReadableStream(): void {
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
}
