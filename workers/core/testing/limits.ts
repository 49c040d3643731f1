// The fixed limits that Cloudflare enforces and a local workerd does not. The daily quotas are in
// protocol/core/testing/ledger.ts. Sources, as of 2026-12-28, all at developers.cloudflare.com:
// /workers/platform/limits, /workers/platform/known-issues and /durable-objects/platform/limits.
//
// The simulated Cloudflare (platform.ts) enforces them by wrapping the runtime's own functions.

import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { KIB } from '../../../protocol/core/base/units.ts'
import type { PlatformOptions } from '../../../protocol/core/testing/controls.ts'
import { invocations } from './accounting.ts'

type Plan = PlatformOptions['plan']

/** Calls of `fetch()` and of the Cache API together, in one invocation. */
const SUBREQUESTS_MAX = { free: 50, paid: 10_000 }
const VARIABLES_MAX = { free: 64, paid: 128 }
const VARIABLE_BYTES_MAX = 5 * KIB
/** The size of a string or blob in SQL, or of a key together with its value. */
const STORED_VALUE_BYTES_MAX = 2_000_000
/** Users have reported this limit and its error message in public issues and logs. */
const PBKDF2_ITERATIONS_MAX = 100_000

/** Wraps the global functions that Cloudflare limits. Call it once, before the edge is loaded. */
export function limitGlobals(plan: Plan): void {
  intercept(globalThis, 'fetch', async (fetch, target: Request | URL | string, init: unknown) => {
    countSubrequest(plan)

    const { hostname } = new URL(target instanceof Request ? target.url : target)
    if (isRefusedHost(hostname)) {
      return new Response('error code: 1003', { status: 403 })
    }

    return fetch(target, init)
  })

  limitCache(caches.default, plan)
  intercept(caches, 'open', async (open, name: string) =>
    limitCache((await open(name)) as Cache, plan),
  )

  for (const method of ['deriveBits', 'deriveKey']) {
    intercept(
      crypto.subtle,
      method,
      async (derive, algorithm: { iterations?: number }, ...rest: unknown[]) => {
        if ((algorithm.iterations ?? 0) > PBKDF2_ITERATIONS_MAX) {
          const problem = `iteration counts above ${PBKDF2_ITERATIONS_MAX} are not supported`
          throw new DOMException(`Pbkdf2 failed: ${problem}`, 'NotSupportedError')
        }

        return derive(algorithm, ...rest)
      },
    )
  }
}

/** A Worker cannot fetch an IP address. We exempt loopback, where tests run their fake services. */
function isRefusedHost(hostname: string): boolean {
  const isAddress = /^([\d.]+|\[.*\])$/.test(hostname)
  return isAddress && hostname !== '127.0.0.1' && hostname !== '[::1]'
}

function limitCache(cache: Cache, plan: Plan): Cache {
  for (const method of ['match', 'put', 'delete']) {
    intercept(cache, method, async (call, ...args: unknown[]) => {
      countSubrequest(plan)
      return call(...args)
    })
  }

  return cache
}

function countSubrequest(plan: Plan): void {
  const invocation = invocations.getStore()
  if (invocation === undefined) {
    return
  }

  invocation.subrequests++
  if (invocation.subrequests > SUBREQUESTS_MAX[plan]) {
    throw new Error('Too many subrequests.')
  }
}

/** Throws if Cloudflare would refuse to deploy these settings and secrets. */
export function checkVariables(vars: ReadonlyMap<string, string | number>, plan: Plan): void {
  if (vars.size > VARIABLES_MAX[plan]) {
    throw new Error(
      `Cloudflare's ${plan} plan allows ${VARIABLES_MAX[plan]} variables, not ${vars.size}.`,
    )
  }

  for (const [name, value] of vars) {
    const bytes = utf8(`${value}`).length
    if (bytes > VARIABLE_BYTES_MAX) {
      throw new Error(`${name} has ${bytes} bytes, but Cloudflare allows ${VARIABLE_BYTES_MAX}.`)
    }
  }
}

/** Makes an object's storage refuse values that are too large for Cloudflare. */
export function limitStorage(storage: DurableObjectStorage): void {
  intercept(storage.sql, 'exec', (exec, query: string, ...values: unknown[]) => {
    for (const value of values) {
      checkStoredSize(ArrayBuffer.isView(value) ? value.byteLength : serializedBytes(value))
    }

    return exec(query, ...values)
  })

  for (const store of [storage, storage.kv]) {
    intercept(store, 'put', (put, keyOrEntries: string | object, ...rest: unknown[]) => {
      const entries = typeof keyOrEntries === 'string' ? { [keyOrEntries]: rest[0] } : keyOrEntries
      for (const entry of Object.entries(entries)) {
        checkStoredSize(serializedBytes(entry))
      }

      return put(keyOrEntries, ...rest)
    })
  }
}

function checkStoredSize(bytes: number): void {
  if (bytes > STORED_VALUE_BYTES_MAX) {
    throw new Error('string or blob too big: SQLITE_TOOBIG')
  }
}

/** Estimates the size of a structured clone from the strings and buffers in it. */
function serializedBytes(value: unknown, seen = new Set<object>()): number {
  if (typeof value === 'string') {
    return utf8(value).length
  }

  if (typeof value !== 'object' || value === null || seen.has(value)) {
    return 1
  }

  seen.add(value)

  if (value instanceof ArrayBuffer) {
    return value.byteLength
  }

  if (ArrayBuffer.isView(value)) {
    // A clone of a view contains the whole buffer behind it.
    return serializedBytes(value.buffer, seen)
  }

  const parts = Symbol.iterator in value ? [...(value as Iterable<unknown>)] : Object.entries(value)
  return parts.reduce((sum: number, part) => sum + serializedBytes(part, seen), 0)
}

type Method = (...args: unknown[]) => unknown

/** Replaces a method of one object with a wrapper that receives the original method. */
export function intercept(
  target: object,
  name: string,
  around: (call: Method, ...args: never[]) => unknown,
) {
  const methods = target as Record<string, Method>
  const original = (methods[name] as Method).bind(target)
  methods[name] = (...args) => around(original, ...(args as never[]))
}
