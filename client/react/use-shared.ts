// Shares a room or a document between the components that use it, and closes it when the last one unmounts. If opening fails temporarily,
// we retry for as long as a component needs the resource.

import { useEffect, useRef, useState } from 'react'
import { backoffMs } from '../../protocol/core/base/backoff.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { sleep } from '../../protocol/core/base/promises.ts'
import { RECONNECT_BASE_MS, RECONNECT_MAX_MS } from '../../protocol/core/reconnecting-socket/limits.ts'
import type { Closable } from '../core/index.ts'
import type { Waypost } from '../index.ts'

type Client = Waypost | Promise<Waypost>

interface Options {
  readonly password?: string | undefined
  readonly signal?: AbortSignal | undefined
}

/** How to open and watch one kind of resource, such as rooms. */
export interface Kind<Resource extends Closable, OpenOptions extends Options> {
  open(waypost: Waypost, name: string, options: OpenOptions): Promise<Resource>
  /** Calls `changed` when components must re-render. Returns a function that unsubscribes. */
  watch(resource: Resource, changed: (error?: unknown) => void): () => void
}

interface Key {
  readonly kind: object
  readonly name: string
  readonly password: string | undefined
}

interface Entry extends Key {
  readonly opened: Promise<Closable>
  /** Aborted when the last component has unmounted. */
  readonly wanted: AbortController
  users: number
  /** Set when the last component has unmounted. */
  closed?: Promise<void>
}

interface Shown<Resource> extends Key {
  readonly waypost: Client
  readonly resource?: Resource
  readonly error?: unknown
}

/**
 * Returns undefined while opening, and throws permanent failures. The resource is reopened only when the client, name or password changes.
 */
export function useShared<Resource extends Closable, OpenOptions extends Options>(
  kind: Kind<Resource, OpenOptions>,
  waypost: Client,
  name: string,
  options: OpenOptions | undefined,
): Resource | undefined {
  const [shown, setShown] = useState<Shown<Resource>>()
  const latest = useRef(options)
  useEffect(() => {
    latest.current = options
  })
  const password = options?.password
  useEffect(() => {
    const key = { kind, name, password }
    const openOptions = latest.current
    const { opened, release } = acquire(waypost, key, (client, unwanted) => {
      const signal = AbortSignal.any(openOptions?.signal ? [unwanted, openOptions.signal] : [unwanted])
      return keepTrying(() => kind.open(client, name, { ...openOptions, signal } as OpenOptions), signal)
    })
    let isMounted = true
    let unsubscribe = () => {}
    opened.then(
      (resource) => {
        if (!isMounted) return
        const show = (error?: unknown) => setShown({ ...key, waypost, resource, error })
        unsubscribe = kind.watch(resource, show)
        show()
      },
      (error: unknown) => isMounted && setShown({ ...key, waypost, error }),
    )
    return () => {
      isMounted = false
      unsubscribe()
      // Clear the resource. Otherwise, switching back to this name quickly would show the closed one.
      setShown(undefined)
      release()
    }
  }, [kind, waypost, name, password])
  if (shown?.waypost !== waypost || shown.name !== name || shown.password !== password) return undefined
  if (shown.error !== undefined) throw shown.error
  return shown.resource
}

const entriesByClient = new WeakMap<Client, Set<Entry>>()

function acquire<Resource extends Closable>(
  waypost: Client,
  key: Key,
  open: (client: Waypost, unwanted: AbortSignal) => Promise<Resource>,
): { readonly opened: Promise<Resource>; release(): void } {
  const entries = entriesByClient.get(waypost) ?? new Set<Entry>()
  entriesByClient.set(waypost, entries)
  const named = [...entries].filter(({ kind, name }) => kind === key.kind && name === key.name)
  const wanted = new AbortController()
  const entry: Entry = named.find(({ password, users }) => password === key.password && users > 0) ?? {
    ...key,
    opened: Promise.all([waypost, whenClosed(named)]).then(([client]) => open(client, wanted.signal)),
    wanted,
    users: 0,
  }
  entries.add(entry)
  entry.users++
  entry.opened.catch(() => entries.delete(entry)) // The next component that mounts will try to open the resource again.
  // Release in a timer, because in StrictMode React unmounts each component once and immediately mounts it again.
  const release = () =>
    setTimeout(() => {
      if (--entry.users > 0) return
      entry.wanted.abort()
      entry.closed = entry.opened
        .then(
          (resource) => resource.close(),
          () => {},
        ) // If it never opened, the components were given that error.
        .finally(() => entries.delete(entry))
    })
  return { opened: entry.opened as Promise<Resource>, release }
}

/** Error codes that are worth retrying. */
const TEMPORARY = ['edge-unreachable', 'timeout', 'rate-limited', 'quota']

/** Repeats `open` with backoff until it succeeds or fails permanently. `open` rejects once the signal has aborted. */
async function keepTrying<Resource>(open: () => Promise<Resource>, signal: AbortSignal): Promise<Resource> {
  for (let failures = 0; ; failures++) {
    try {
      return await open()
    } catch (error) {
      if (signal.aborted || !(error instanceof WaypostError && TEMPORARY.includes(error.code))) throw error
      const delayMs = backoffMs(failures, RECONNECT_BASE_MS, RECONNECT_MAX_MS) * Math.random()
      await sleep(Math.max(error.retryAfterMs ?? 0, delayMs), signal).catch(() => {}) // `open` reports the abort.
    }
  }
}

/**
 * Waits until earlier entries have closed. After a password change, the old entry is released in a timer, so we let that timer fire first.
 */
async function whenClosed(earlier: readonly Entry[]): Promise<void> {
  if (earlier.length > 0) await sleep(0)
  await Promise.all(earlier.map(({ closed }) => closed))
}
