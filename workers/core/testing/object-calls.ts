// The caller's end of a call to a Durable Object, in the simulated Cloudflare (platform.ts). The
// edge gets wrapped namespaces and stubs, which count, delay and limit each call.
//
// Cloudflare limits how deeply calls nest, and workerd does not. It counts an object's call as part
// of that object's newest event, whichever event has caused it. Two objects that keep calling each
// other therefore get one level deeper with each call, even if neither waits for the other. A stub
// keeps the depth of its first use, so reusing stubs avoids this. Cloudflare does not document
// these rules. We follow a reproduction that failed after eight rounds
// (github.com/danieljvdm/effect-cf/pull/159, 2026-12).

import { type Draw, isGranted } from '../../../protocol/core/edge/allowance/account.ts'
import type { PlatformOptions } from '../../../protocol/core/testing/controls.ts'
import {
  CALL_HEADER,
  callsInProgress,
  count,
  getOrCreateRecord,
  type Invocation,
  invocations,
  newInvocation,
  type ObjectRecord,
  throwIfAtLimit,
} from './accounting.ts'
import { system } from './clock.ts'
import type { ObjectHost } from './object-host.ts'

/** Maximum number of Durable Object calls per invocation. */
const OBJECT_CALLS_MAX = { free: 1_000, paid: 10_000 }
/** Maximum number of nested invocations, including the first. */
const DEPTH_MAX = 16

export type Namespaces = Readonly<Record<string, DurableObjectNamespace<ObjectHost>>>

let lastCallId = 0
let deepestStack: readonly string[] = []

export function getDeepestStack(): readonly string[] {
  return deepestStack
}

/** Returns the bindings that the edge sees in place of workerd's. */
export function meteredNamespaces(namespaces: Namespaces, options: PlatformOptions): object {
  const bindings: Record<string, object> = {}

  for (const [binding, className] of Object.entries(options.classes)) {
    const namespace = namespaces[binding] as Namespaces[string]
    const get = (id: DurableObjectId) =>
      meteredStub(
        { stub: namespace.get(id), record: getOrCreateRecord(className, binding, id) },
        options,
      )

    bindings[binding] = {
      [Symbol.toStringTag]: 'DurableObjectNamespace',
      get,
      getByName: (name: string) => get(namespace.idFromName(name)),
      idFromName: (name: string) => namespace.idFromName(name),
    }
  }

  return bindings
}

interface CallTarget {
  readonly stub: DurableObjectStub<ObjectHost>
  readonly record: ObjectRecord
  /** The invocations in which the stub was first used. */
  callerStack?: readonly string[]
}

/** Returns a stub that sends every method call through `callObject`. */
function meteredStub(target: CallTarget, options: PlatformOptions): object {
  const getMethod = (_: object, name: string | symbol) => {
    // A stub must have no `then`, or awaiting it would count as a call.
    if (typeof name !== 'string' || name === 'then') {
      return undefined
    }

    return (...args: unknown[]) => callObject(target, name, args, options)
  }

  return new Proxy({}, { get: getMethod })
}

/** Forwards a call to an object, with Cloudflare's limits and latency, and records it. */
async function callObject(
  target: CallTarget,
  method: string,
  args: readonly unknown[],
  { latencyMs, plan }: PlatformOptions,
): Promise<unknown> {
  const { stub, record } = target
  const caller = invocations.getStore() ?? newInvocation('unknown')
  caller.ownCallCount++
  if (caller.ownCallCount > OBJECT_CALLS_MAX[plan]) {
    throw new Error('Too many API requests by single worker invocation.')
  }

  throwIfAtLimit('objectRequests', 'objectGbSeconds')

  // The first argument of a ServiceObject's `run` is the name of the service method to call.
  const name = method === 'run' && typeof args[0] === 'string' ? args[0] : method
  target.callerStack ??= caller.object?.newestStack ?? caller.stack
  const callee = newInvocation(
    `${record.label}.${name}`,
    record,
    caller.allCalls,
    target.callerStack,
  )
  checkDepth(callee)

  const { callId, finish } = beginCall(caller, callee)

  // A chain lists calls that ran one after another, and so shows how many round trips a request
  // took. We count the calls that the callee has made by the time it answers, and none if it fails.
  let calleeChain: readonly string[] = []

  try {
    if (latencyMs > 0) {
      await system.sleep(latencyMs / 2)
    }

    const call =
      method === 'fetch' ? fetchObject(stub, callId, args) : stub.invoke(callId, method, args)
    const answer: unknown = await call
    calleeChain = callee.longestChain

    if (callee.label.startsWith('ServiceObject#ledger.draw')) {
      countCharge(caller, answer as Draw)
    }

    if (latencyMs > 0) {
      await system.sleep(latencyMs / 2)
    }

    return answer
  } finally {
    finish(calleeChain)
  }
}

function countCharge({ label }: Invocation, draw: Draw): void {
  if (isGranted(draw)) {
    count('chargedRows', label, draw.charged.rows)
    count('chargedBytes', label, draw.charged.bytes)
  }
}

function checkDepth({ stack }: Invocation): void {
  if (stack.length > deepestStack.length) {
    deepestStack = stack
  }

  if (stack.length > DEPTH_MAX) {
    throw new Error(
      'Subrequest depth limit exceeded. This request recursed through Workers too many times.',
    )
  }
}

/** Records that a call has begun. `finish` takes the chain of calls that the callee has made. */
function beginCall(caller: Invocation, callee: Invocation) {
  const callId = `${++lastCallId}`
  const chainBefore = caller.longestChain

  // A calling object stays awake while it waits.
  const release = caller.object?.keepAwake()

  count('calls', callee.label)
  caller.allCalls.push(callee.label)
  callsInProgress.set(callId, callee)

  function finish(calleeChain: readonly string[]): void {
    // Parallel calls extend the same chain, and the caller keeps the longest result.
    const chain = [...chainBefore, callee.label, ...calleeChain]
    if (chain.length > caller.longestChain.length) {
      caller.longestChain = chain
    }

    callsInProgress.delete(callId)
    release?.()
  }

  return { callId, finish }
}

function fetchObject(stub: Fetcher, callId: string, args: readonly unknown[]): Promise<Response> {
  const request = new Request(...(args as [Request, RequestInit?]))
  request.headers.set(CALL_HEADER, callId)
  return stub.fetch(request)
}
