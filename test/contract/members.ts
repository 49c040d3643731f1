// Simulated members of a room, which record what they see, and calls whose outcome a test can
// watch.

import { errorCode, SECOND, type Tab, type TabOptions, type Team } from '../sim/clients/team.ts'

/** The room sizes on both sides of ten members, above which a room has no direct links. */
export const ROOM_SIZES = [3, 12]

export type Member = Awaited<ReturnType<typeof enter>>

/** Joins the lobby in an open tab, and listens on its channel 'chat'. */
export function enter(tab: Tab, options: { password?: string } = {}) {
  return tab.run(async (waypost) => {
    const room = await waypost.room('lobby', { ...options, presence: { mood: 'calm' } }).ready
    const chat = room.channel('chat')
    const received: unknown[] = []
    const events: string[] = []

    chat.on('message', (message) => void received.push(message))
    room.on('join', ({ userId }) => events.push(`join ${userId}`))
    room.on('leave', ({ userId }) => events.push(`leave ${userId}`))
    room.on('missed', () => events.push('missed'))

    const peer = (userId: string) => room.peers.find((each) => each.userId === userId)
    return { tab, device: tab.device, id: waypost.id, room, chat, received, events, peer }
  })
}

/** Opens a tab that has no stored identity, and joins the lobby. */
export async function join(team: Team, userId: string, options: TabOptions = {}): Promise<Member> {
  return enter(await team.device(userId).open({ features: [], identity: undefined, ...options }))
}

/** Fills the lobby with Ada, Bob, Cy and guests, and forgets the events of their arrival. */
export async function fillRoom(team: Team, size = 3, options: TabOptions = {}) {
  const ada = await join(team, 'ada', options)
  const bob = await join(team, 'bob', options)
  const cy = await join(team, 'cy', options)

  const members = [ada, bob, cy]
  while (members.length < size) {
    members.push(await join(team, `guest${members.length}`, options))
  }

  await team.advance(10 * SECOND)
  for (const { events } of members) {
    events.length = 0
  }

  return { ada, bob, cy, members }
}

/** Starts a call without waiting for it. `code` becomes its error's code, or 'none'. */
export function watch(tab: Tab, call: () => Promise<unknown>) {
  const outcome = { code: 'pending' }
  tab.start(async () => {
    outcome.code = await errorCode(call())
  })

  return outcome
}

export const numbers = (length: number) => Array.from({ length }, (_, index) => index)
