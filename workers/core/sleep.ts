// A delay for the Worker's background work.

/** Calls workerd's `scheduler.wait`. The cast is needed where this file is checked with the DOM's types, whose scheduler lacks it. */
export function sleep(ms: number): Promise<void> {
  return (scheduler as unknown as { wait(ms: number): Promise<void> }).wait(ms)
}
