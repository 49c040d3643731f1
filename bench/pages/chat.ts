// What the chat and file pages of all libraries share. A host waits in a room and answers every
// message. A guest joins that room as soon as its page has loaded, sends a message, and records
// when the answer arrives.

export interface Chat {
  /** Resolves once guests can reach this page. The result leaves the room. */
  host(room: string): Promise<() => unknown>
  /** Joins the room, and sends a message as soon as the library accepts one. */
  join(room: string, events: { answered(): void; direct(): void }): Promise<unknown>
}

declare global {
  var hostRoom: (room: string) => Promise<void>
  var leaveRoom: (room: string) => void
  /** When each event happened, in milliseconds since the navigation began. */
  var visit: Record<'answered' | 'direct', Promise<number>>
}

export const query = Object.fromEntries(new URLSearchParams(location.search))
export const iceServers = query.stun ? [{ urls: query.stun }] : []

export function run(chat: Chat): void {
  const hosted = new Map<string, () => unknown>()
  globalThis.hostRoom = async (room) => {
    hosted.set(room, await chat.host(room))
  }
  globalThis.leaveRoom = (room) => {
    hosted.get(room)?.()
    hosted.delete(room)
  }

  if (query.room === undefined) {
    return
  }

  const answered = Promise.withResolvers<number>()
  const direct = Promise.withResolvers<number>()
  globalThis.visit = { answered: answered.promise, direct: direct.promise }

  const events = {
    answered: () => answered.resolve(performance.now()),
    direct: () => direct.resolve(performance.now()),
  }
  chat.join(query.room, events).catch(answered.reject)
}
