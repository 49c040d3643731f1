// The hooks that work with the events of any of Waypost's objects.

import { useEffect } from 'react'
import type { On } from '../index.ts'
import { useLatest, useSelected } from './values.ts'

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
