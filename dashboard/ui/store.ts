// State that lives outside the components, and the hook through which they read it.

import { useLayoutEffect, useState } from 'hono/jsx/dom'

export class Store<T> {
  readonly #listeners = new Set<() => void>()
  #value: T

  constructor(value: T) {
    this.#value = value
  }

  get value(): T {
    return this.#value
  }

  set(value: T): void {
    this.#value = value

    for (const listener of this.#listeners) {
      listener()
    }
  }

  /** Returns a function that unsubscribes. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }
}

/** Returns the store's value, and renders the component again whenever it changes. */
export function useStore<T>(store: Store<T>): T {
  const [, setRendered] = useState(() => store.value)

  useLayoutEffect(() => {
    const update = () => setRendered(() => store.value)
    // The value may have changed between the render and this effect.
    update()
    return store.subscribe(update)
  }, [store])

  return store.value
}
