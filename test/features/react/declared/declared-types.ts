// Checks that the types which an application declares flow through the client, the hooks and the
// server. `npm run typecheck` compiles this file, and nothing runs it.

import { expectTypeOf } from 'vitest'
import type { LoggedInWaypost, Peer, Presence, ReadyRoom, Room, Waypost } from 'waypost'
import {
  getAwareness,
  openDocument,
  openPrivateDocument,
  type PrivateDocument,
} from 'waypost/documents'
import {
  useChannel,
  useContent,
  useDocument,
  useListener,
  usePeers,
  usePeople,
  usePrivateDocument,
  useRoom,
  useSelf,
} from 'waypost/react'
import type { Access, Backend, createToken, LoginAccess } from 'waypost/server'

declare module 'waypost' {
  interface Claims {
    role: 'teacher' | 'student'
  }

  interface Presence {
    name: string
    cursor?: { x: number; y: number }
  }

  interface Logins {
    required: true
  }

  interface Channels {
    chat: string
    grab: (coin: string) => 'won' | 'too-late'
    round: () => number
    sum: (numbers: number[]) => Promise<number>
    [name: `moves/${string}`]: { square: number }
  }
}

type DeclaredName = 'chat' | 'grab' | 'round' | 'sum' | `moves/${string}`

export async function presence(waypost: Waypost): Promise<void> {
  const room = await waypost.room('lobby', { presence: { name: 'Ada' } }).ready
  expectTypeOf(room).toEqualTypeOf<ReadyRoom<Presence>>()
  expectTypeOf(room.self.presence.name).toBeString()
  room.on('join', (peer) => expectTypeOf(peer.presence).toEqualTypeOf<Partial<Presence> & object>())
  room.updatePresence({ cursor: { x: 1, y: 2 } })

  type Arguments = Parameters<typeof waypost.room<Presence>>
  expectTypeOf<['lobby', { presence: { name: 'Ada' } }]>().toExtend<Arguments>()
  expectTypeOf<['lobby']>().not.toExtend<Arguments>()
  expectTypeOf<['lobby', { password: 'secret' }]>().not.toExtend<Arguments>()
  expectTypeOf<['lobby', { presence: { nmae: 'Ada' } }]>().not.toExtend<Arguments>()
}

export async function requestWithoutMessage(room: ReadyRoom): Promise<void> {
  expectTypeOf(await room.channel('round').request({ to: room.host })).toBeNumber()
}

export function useLiteralReplies(room: Room): void {
  const grabs = room.channel('grab')
  grabs.on('message', () => 'won')
  grabs.on('message', async () => 'won', { signal: room.signal })
  useListener(grabs, 'message', async () => 'won')

  expectTypeOf<() => Promise<'lost'>>().not.toExtend<Parameters<typeof grabs.on<'message'>>[1]>()
}

export function anotherKindOfRoom(waypost: Waypost): void {
  const game = waypost.room<{ score: number }>('game', { presence: { score: 0 } })
  game.channel('chat').on('message', (_, { from }) => {
    expectTypeOf(from.presence).toEqualTypeOf<Partial<{ score: number }> & object>()
  })

  waypost.room<object>('without presence')
}

type Caret = { selection: string }
type Player = { score: number }

export function roomOfAnyKind(game: ReadyRoom<Player>, nameOf: (peer: Peer) => string): Room {
  game.peers.map(nameOf)
  game.everyone.map(nameOf)
  nameOf(game.self)
  nameOf(game.host)
  expectTypeOf(game.everyone.map(({ isSelf }) => isSelf)).toEqualTypeOf<boolean[]>()
  expectTypeOf(game.host.presence.score).toEqualTypeOf<number | undefined>()

  return game
}

export function plainErrors(waypost: Waypost, room: Room): void {
  // The compiler prints this type if a field of the initial presence is wrong.
  type Options = Parameters<typeof waypost.room<Presence>>[1]
  expectTypeOf<Options['presence']>().toEqualTypeOf<Presence>()

  const sum = room.channel('sum')
  expectTypeOf<() => void>().not.toExtend<Parameters<typeof sum.on<'message'>>[1]>()
}

export function users(room: ReadyRoom, notes: PrivateDocument): void {
  expectTypeOf(room.self.userId).toBeString()
  expectTypeOf(room.host.userId).toBeString()
  expectTypeOf<Peer['userId']>().toBeString()
  expectTypeOf<NonNullable<typeof notes.self>['userId']>().toBeNullable()
  expectTypeOf(room.everyone.map(({ userId }) => userId)).toEqualTypeOf<string[]>()
  room.on('update', (peer) => expectTypeOf(peer.userId).toBeString())
  room.channel('chat').on('message', (_, { from }) => expectTypeOf(from.userId).toBeString())

  expectTypeOf(notes.peers.map(({ userId }) => userId)).toEqualTypeOf<string[]>()
  notes.on('join', (peer) => expectTypeOf(peer.userId).toBeString())
}

export function documents(waypost: Waypost, game: Room<Player>): void {
  const notes = openPrivateDocument(waypost, 'notes', { presence: { name: 'Ada' } })
  expectTypeOf(notes).toEqualTypeOf<PrivateDocument<Presence>>()

  const draft = openPrivateDocument<Caret>(waypost, 'draft', { presence: { selection: '' } })
  draft.on('join', (peer) =>
    expectTypeOf(peer.presence.selection).toEqualTypeOf<string | undefined>(),
  )
  getAwareness(draft)

  expectTypeOf(openDocument(game).room.presence).toEqualTypeOf<Player>()
}

export function useDocumentHooks(game: Room<Player>): void {
  const notes = usePrivateDocument('notes')
  expectTypeOf(notes.presence).toEqualTypeOf<Partial<Presence>>()
  expectTypeOf(notes.url).toBeString()
  expectTypeOf(usePeers(notes, (peer) => peer.userId)).toEqualTypeOf<string[]>()

  expectTypeOf(useSelf(notes)).toEqualTypeOf<PrivateDocument['self']>()

  const draft = usePrivateDocument<Caret>('draft', { presence: { selection: '' } })
  expectTypeOf(usePeers(draft, (peer) => peer.presence)).toEqualTypeOf<
    (Partial<Caret> & object)[]
  >()
  expectTypeOf(useContent(draft, (doc) => doc.guid)).toBeString()

  expectTypeOf(useDocument(game).room.presence).toEqualTypeOf<Player>()
  expectTypeOf(useDocument(game, { suspend: false })).toBeNullable()
}

export async function channels(waypost: Waypost, room: Room, peer: Peer): Promise<void> {
  room.channel('chat').on('message', (text, { from }) => {
    expectTypeOf(text).toBeString()
    expectTypeOf(from.presence.name).toEqualTypeOf<string | undefined>()
  })

  const sum = room.channel('sum')
  sum.on('message', (numbers) => numbers.length)
  expectTypeOf(sum.request).parameter(0).toEqualTypeOf<number[]>()
  expectTypeOf(await sum.request([1, 2], { to: peer })).toBeNumber()

  const moves = room.channel(`moves/${peer.id}`)
  expectTypeOf(moves.request).parameter(0).toEqualTypeOf<{ square: number }>()

  expectTypeOf(waypost.channel('chat').request).parameter(0).toBeString()

  // The compiler uses the constraint of `Name` here, which is what a call is checked against.
  expectTypeOf(room.channel).parameter(0).toEqualTypeOf<DeclaredName>()
}

export function library(room: Room<object>): void {
  const own = room.channel<{ move: string }, boolean>('chess')
  expectTypeOf(own.request).parameter(0).toEqualTypeOf<{ move: string }>()
  expectTypeOf<ReturnType<typeof own.request>>().resolves.toBeBoolean()
}

export function useHooks(waypost: Waypost): void {
  const room = useRoom('lobby', { presence: { name: 'Ada' } })
  expectTypeOf(usePeers(room, (peer) => peer.presence.name)).toEqualTypeOf<(string | undefined)[]>()
  expectTypeOf(useSelf(room)?.presence).toEqualTypeOf<Presence | undefined>()
  expectTypeOf(useSelf(room)).toEqualTypeOf(room.self)

  const chat = useChannel(room, 'chat')
  useListener(chat, 'message', (text, { from }) => {
    expectTypeOf(text).toBeString()
    expectTypeOf(from.presence.name).toEqualTypeOf<string | undefined>()
  })

  const mail = useChannel(waypost, 'sum')
  useListener(mail, 'message', (numbers) => numbers.length)
}

export async function server(backend: Backend): Promise<void> {
  await backend.send('chat', 'Hello', { to: { room: 'lobby' } })
  expectTypeOf(backend.send<unknown, 'chat'>)
    .parameter(1)
    .toBeString()
  expectTypeOf(backend.send).parameter(0).toEqualTypeOf<DeclaredName>()

  const [user] = await backend.online('lobby')
  expectTypeOf(user?.claims?.role).toEqualTypeOf<'teacher' | 'student' | undefined>()
}

type Role = 'teacher' | 'student'

export function useClaimsOfMembers(room: ReadyRoom, notes: PrivateDocument): void {
  expectTypeOf(room.self.claims.role).toEqualTypeOf<Role>()

  // The server has no claims, and can be one of the peers. Only a room's document shows claims.
  room.on('update', (peer) => expectTypeOf(peer.claims?.role).toEqualTypeOf<Role | undefined>())
  expectTypeOf(usePeers(room, ({ claims }) => claims)).items.toBeNullable()
  expectTypeOf([...usePeople(room).values()].map(({ isServer }) => isServer)).items.toBeBoolean()
  room.channel('chat').on('message', (_, { from }) => expectTypeOf(from.claims).toBeNullable())
  expectTypeOf(usePeers(notes, ({ claims }) => claims)).items.toBeNullable()
}

export function claims(peer: Peer, waypost: LoggedInWaypost): void {
  expectTypeOf(waypost.claims.role).toEqualTypeOf<Role>()
  expectTypeOf<{ userId: 'ada' }>().not.toExtend<LoginAccess>()
  expectTypeOf<{ userId: 'ada' }>().not.toExtend<Parameters<typeof createToken>[1]>()
  expectTypeOf<{ userId: 'ada'; claims: { role: 'teacher' } }>().toExtend<LoginAccess>()
  expectTypeOf<{ userId: 'ada'; claims: { role: 'taecher' } }>().not.toExtend<LoginAccess>()
  expectTypeOf<{ claims: { role: 'taecher' } }>().not.toExtend<Access>()
  expectTypeOf<keyof NonNullable<typeof peer.claims>>().toEqualTypeOf<'role'>()
}
