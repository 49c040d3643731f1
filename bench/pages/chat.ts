// What the chat pages of all libraries share. A host waits in a room and answers every message. A
// guest joins that room as soon as its page has loaded, sends a message, and records when the
// answer arrives.

export interface Chat {
  /** Resolves once guests can reach this page. The result leaves the room. */
  host(port: string, room: string): Promise<() => unknown>
  /** Resolves to a function that sends a message, as soon as the library accepts one. */
  join(
    port: string,
    room: string,
    events: { answered(): void; direct(): void },
  ): Promise<() => unknown>
}

/** All times are in milliseconds since the navigation began. */
export interface Visit {
  readonly startedAtMs: number
  readonly answered: Promise<number>
  readonly direct: Promise<number>
  /** Sends another message, and resolves to its round-trip time. */
  ping(): Promise<number>
}

declare global {
  var hostRoom: (port: string, room: string) => Promise<void>
  var leaveRoom: (room: string) => void
  var visit: Visit
}

export function run(chat: Chat): void {
  const hosted = new Map<string, () => unknown>()
  globalThis.hostRoom = async (port, room) => void hosted.set(room, await chat.host(port, room))
  globalThis.leaveRoom = (room) => void hosted.get(room)?.()
  const { port, room } = Object.fromEntries(new URLSearchParams(location.search))
  if (port === undefined || room === undefined) return
  let answer = Promise.withResolvers<number>()
  const direct = Promise.withResolvers<number>()
  const startedAtMs = performance.now()
  const joined = chat.join(port, room, {
    answered: () => answer.resolve(performance.now()),
    direct: () => direct.resolve(performance.now()),
  })
  joined.then((send) => send()).catch(answer.reject)
  const ping = async () => {
    answer = Promise.withResolvers()
    const sentAtMs = performance.now()
    await (await joined)()
    return (await answer.promise) - sentAtMs
  }
  globalThis.visit = { startedAtMs, answered: answer.promise, direct: direct.promise, ping }
}
