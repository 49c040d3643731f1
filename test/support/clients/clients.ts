// Creates clients in the test process, and closes them when the test ends.

import { afterEach, expect } from 'vitest'
import {
  type ErrorCode,
  type ErrorReason,
  type Fields,
  type ReadyRoom,
  type ReadyWaypost,
  WaypostError,
} from '../../../client/index.ts'
import { connectByRelay, type NodeOptions } from './relay-client.ts'

const clients: ReadyWaypost[] = []

afterEach(async () => {
  await Promise.all(clients.splice(0).map((waypost) => closeDiscarding(waypost)))
})

/** Closes a client or a document in which a test may have left unsaved edits on purpose. */
export async function closeDiscarding(opened: Pick<ReadyWaypost, 'close'>): Promise<void> {
  expect(['none', 'unsent-work']).toContain(await codeOf(opened.close()))
}

export async function openClient(
  edge: string | readonly string[],
  options?: NodeOptions,
): Promise<ReadyWaypost> {
  const waypost = await connectByRelay(edge, options)
  clients.push(waypost)
  return waypost
}

/**
 * Connects the clients and joins them to a new room in the given order. Resolves when they all see
 * each other.
 */
export async function openRoom<Presence extends object = Fields>(
  edge: string,
  presences: readonly Partial<Presence>[],
): Promise<{ name: string; clients: ReadyWaypost[]; rooms: ReadyRoom<Presence>[] }> {
  const name = newRoom()
  const clients: ReadyWaypost[] = []
  const rooms: ReadyRoom<Presence>[] = []

  for (const presence of presences) {
    const waypost = await openClient(edge)
    clients.push(waypost)
    rooms.push(await waypost.room(name, { presence: presence as Presence }).ready)
  }

  for (const room of rooms) {
    await expect.poll(() => room.peers.length).toBe(presences.length - 1)
  }

  return { name, clients, rooms }
}

/**
 * Returns the code of the WaypostError that a promise rejects with, or its `reason` if it has one,
 * because that is more specific. Other errors are thrown.
 */
export async function codeOf(failing: Promise<unknown>): Promise<ErrorCode | ErrorReason | 'none'> {
  try {
    await failing
    return 'none'
  } catch (error) {
    if (error instanceof WaypostError) {
      return error.reason ?? error.code
    }

    throw error
  }
}

let rooms = 0

/** Returns the name of a room that no other test uses. */
export function newRoom(): string {
  return `room ${process.pid} ${++rooms}`
}
