// Reads the events and the changing values of Waypost's objects into React. Those objects are
// mutable, so components never compare them. Each hook selects plain data from its source instead,
// and keeps the previous result for as long as the new one has the same content.

import { useEffect, useMemo, useRef, useSyncExternalStore } from 'react'
import type { WaypostError } from '../../../protocol/core/base/errors.ts'
import { getOpenHandle } from '../../host/index.ts'
import type { On } from '../../index.ts'

/**
 * Usually a `WaypostError`. Invalid arguments are reported as a `TypeError` or `RangeError`, which
 * have no `code`.
 */
export type HookError = Error & Partial<Pick<WaypostError, 'code' | 'reason' | 'hint'>>

/** Calls `onChange` whenever the source may have changed. Returns functions that unsubscribe. */
type Watch<Source> = (source: Source, onChange: () => void) => readonly (() => void)[]

/** Subscribes to a store that has nothing to report. */
export const neverChanges = () => () => {}

/**
 * Calls `onChange` soon, and after each change of a handle's state. Returns a function that stops.
 *
 * We cannot tell whether a component shows `error`. So unlike a listener, this lets the handle log
 * it. The call comes in a microtask, because a render can close a room, and must not cause updates.
 */
export function watchState(handle: object, onChange: () => void): () => void {
  const stopping = new AbortController()
  getOpenHandle(handle, 'a hook').follow(stopping.signal, () => queueMicrotask(onChange))
  return () => stopping.abort()
}

interface Selection<Source, Value> {
  /** May be a new function in each render, which does not subscribe again. */
  readonly watch: Watch<Source>
  /** Change this whenever `watch` would subscribe to something else, such as another event. */
  readonly watchKey?: string
  readonly select: (source: Source) => Value
}

/** Returns `select(source)`, and re-renders when its content changes. */
export function useSelected<Source, Value>(
  source: Source | undefined,
  { watch, watchKey, select }: Selection<Source, Value>,
): Value | undefined {
  // biome-ignore lint/correctness/useExhaustiveDependencies: `watchKey` stands for `watch`
  const store = useMemo(() => createStore<Source, Value>(source, watch), [source, watchKey])

  // React calls `snapshot` repeatedly, and re-renders until two results are identical. A selector
  // may return something new each time, such as a class instance, which would loop forever. So we
  // run it only once per change of the source. Each render resets this variable on purpose, so
  // that its own `select` runs too.
  let versionSelectedThisRender: number | undefined
  const snapshot = () => {
    if (source === undefined || versionSelectedThisRender === store.version) {
      return store.value
    }

    versionSelectedThisRender = store.version

    const value = select(source)
    if (!isEqual(value, store.value)) {
      store.value = value
    }

    return store.value
  }

  return useSyncExternalStore(store.subscribe, snapshot, snapshot)
}

/** What `useSelected` keeps between renders. */
interface Store<Value> {
  /** Counts the source's changes. */
  version: number
  /** The last selection whose content differed from the one before. */
  value: Value | undefined
  subscribe(notify: () => void): () => void
}

function createStore<Source, Value>(source: Source | undefined, watch: Watch<Source>) {
  const store: Store<Value> = { version: 0, value: undefined, subscribe }

  function subscribe(notify: () => void) {
    const onChange = () => {
      store.version++
      notify()
    }

    store.version++ // The source may have changed between rendering and subscribing.

    const stops = source === undefined ? [] : watch(source, onChange)
    return () => {
      for (const stop of stops) {
        stop()
      }
    }
  }

  return store
}

/** Compares arrays, plain objects and dates by their content, and everything else by identity. */
export function isEqual(one: unknown, other: unknown): boolean {
  if (Object.is(one, other)) {
    return true
  }

  if (one instanceof Date && other instanceof Date) {
    return one.getTime() === other.getTime()
  }

  if (!isArrayOrPlainObject(one) || !isArrayOrPlainObject(other)) {
    return false
  }

  if (Array.isArray(one) !== Array.isArray(other)) {
    return false
  }

  const keys = Object.keys(one)
  return (
    keys.length === Object.keys(other).length &&
    keys.every((key) => key in other && isEqual(one[key], other[key]))
  )
}

const isArrayOrPlainObject = (value: unknown): value is Record<string, unknown> =>
  Array.isArray(value) ||
  (value instanceof Object && Object.getPrototypeOf(value) === Object.prototype)

/** Returns a ref to the value of the latest committed render. */
export function useLatest<Value>(value: Value): { readonly current: Value } {
  const latest = useRef(value)
  useEffect(() => {
    latest.current = value
  })

  return latest
}

// ---- the application's hooks --------------------------------------------------------------------

/**
 * Listens to an event of a client, a room, a channel or any other handle while the component is
 * mounted. The listener may be a new function in each render.
 *
 * @example
 * const [lines, setLines] = useState<string[]>([])
 * useListener(room.channel<string>('chat'), 'message', (text) =>
 *   setLines((lines) => [...lines, text]),
 * )
 */
export function useListener<Events, Name extends keyof Events>(
  source: { readonly on: On<Events> } | undefined,
  event: Name,
  listener: Events[Name],
): void {
  const latest = useLatest(listener as (...args: unknown[]) => unknown)

  useEffect(() => {
    const callLatest = (...args: unknown[]) => latest.current(...args)
    return source?.on(event, callLatest as Events[Name])
  }, [source, event, latest])
}

/**
 * Returns a value that is read from a handle, and reads it again at each `event`. The component
 * re-renders only if the value's content has changed.
 *
 * @example
 * const count = useValue(room, 'unapproved', ({ unapproved }) => unapproved.length)
 */
export function useValue<Events, Source, Value>(
  source: (Source & { readonly on: On<Events> }) | undefined,
  event: NoInfer<keyof Events & string>,
  select: (source: Source) => Value,
): Value | undefined {
  return useSelected(source, {
    // `onChange` ignores its arguments, so it fits every event, which TypeScript cannot tell.
    watch: (source, onChange) => [source.on(event, onChange as never)],
    watchKey: event,
    select,
  })
}
