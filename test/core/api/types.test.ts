// Checks that the public types accept typical application code and reject common mistakes.

import { expect, expectTypeOf, it } from 'vitest'
import type {
  MessageInfo,
  ReadyRoom,
  ReadyWaypost,
  Receipt,
  RoomPeer,
  To,
  WaypostError,
} from '../../../client/index.ts'

interface Cursor {
  x: number
  y: number
}
interface Person {
  name: string
  cursor?: Cursor | null
}

/** This function is only type-checked and never runs. */
async function useTypes(waypost: ReadyWaypost): Promise<void> {
  const room = await waypost.room<Person>('lobby', { presence: { name: 'Ada' } }).ready
  room.updatePresence({ cursor: { x: 1, y: 1 } })
  expectTypeOf(room.updatePresence).parameter(0).toEqualTypeOf<Partial<Person>>()
  expectTypeOf(room.on)
    .parameter(0)
    .toEqualTypeOf<
      | 'join'
      | 'leave'
      | 'update'
      | 'presence'
      | 'change'
      | 'unapproved'
      | 'host'
      | 'missed'
      | 'state'
    >()

  const cursors = room.channel<Cursor>('cursor')
  await cursors.send({ x: 1, y: 2 })
  expectTypeOf(cursors.send).parameter(0).toEqualTypeOf<Cursor>()
  cursors.on('message', (message, info) => {
    expectTypeOf(message).toEqualTypeOf<Cursor>()
    expectTypeOf(info).toEqualTypeOf<MessageInfo<RoomPeer<Person>>>()
  })

  const lines: string[] = []
  const chat = room.channel<string>('chat')
  chat.on('message', (text) => lines.push(text))
  chat.on('message', async (text, { from }) => void (await chat.send(text, { to: from })))

  const toPeer = { to: 'bciq', timeoutMs: 1_000 }
  expectTypeOf(await chat.sendFile(new Blob(), toPeer)).toBeVoid()
  expectTypeOf(await chat.sendFile(new Blob())).toBeArray()

  // The compiler explains a mismatch with the last overload, which must therefore be the one that
  // takes `to`.
  expectTypeOf<ReturnType<typeof chat.sendFile>>().toEqualTypeOf<Promise<void>>()

  const sum = room.channel<[number, number], number>('sum')
  sum.on('message', ([a, b]) => a + b)
  expectTypeOf(sum.on<'message'>)
    .parameter(1)
    .returns.extract<string>()
    .toBeNever()
  expectTypeOf(await sum.request([1, 2], { to: room.peers[0] as RoomPeer<Person> })).toBeNumber()
  expectTypeOf<Parameters<typeof sum.request>[1]>().not.toBeNullable()
  expectTypeOf(sum.request).parameter(0).toEqualTypeOf<[number, number]>()

  const schema = {
    '~standard': { validate: (value: unknown) => ({ value }), types: { output: { text: '' } } },
  }
  const parsed = room.channel('typed', { schema })
  expectTypeOf(parsed.send).parameter(0).toEqualTypeOf<{ text: string }>()

  const mail = waypost.channel<string>('mail')
  await mail.send('hello', { to: 'bciq' })
  expectTypeOf(mail.send).parameter(1).not.toBeNullable()

  const untyped: ReadyRoom = await waypost.room('any').ready
  untyped.updatePresence({ anything: new Map() })
  await using short = await waypost.room('short').ready
  short.name.at(0)
}

/** This function is only type-checked and never runs. */
async function useRecipients(
  waypost: ReadyWaypost,
  room: ReadyRoom,
  oneOrMany: To | To[],
): Promise<void> {
  const chat = room.channel<string>('chat')
  const mail = waypost.channel<string>('mail')
  const users = [{ userId: 'bob' }, { userId: 'cy' }]

  type Receipts = Receipt | (Receipt & { readonly to: To })[]
  const usersOrEveryone = users.length > 0 ? { to: users } : undefined
  expectTypeOf(await chat.send('Hi', usersOrEveryone)).toEqualTypeOf<Receipts>()
  expectTypeOf(await chat.send('Hi', { to: oneOrMany })).toEqualTypeOf<Receipts>()
  expectTypeOf(await mail.send('Hi', { to: oneOrMany })).toEqualTypeOf<Receipts>()

  // The client refuses `to: undefined`, because it might be a peer that was not found.
  type UsersOrUndefined = { to: typeof users | undefined }
  expectTypeOf<UsersOrUndefined>().not.toExtend<Parameters<typeof chat.send>[1]>()
  expectTypeOf<UsersOrUndefined>().not.toExtend<Parameters<typeof mail.send>[1]>()

  expectTypeOf(await chat.send('Hi')).toEqualTypeOf<Receipt>()
  expectTypeOf(mail.send('Hi', { to: { userId: 'bob' } }).id).toBeString()

  const userReceipts = await mail.send('Hi', { to: users })
  expectTypeOf(userReceipts.map(({ to }) => to.userId)).toEqualTypeOf<string[]>()
  const peerReceipts = await chat.send('Hi', { to: room.peers })
  expectTypeOf(peerReceipts.map(({ to }) => to)).toEqualTypeOf<RoomPeer[]>()
  expectTypeOf(await chat.send('Hi', { to: [room.self, 'bciq', { userId: 'bob' }] })).toBeArray()

  await mail.send('Hi', { to: users }).catch(({ failures = [] }: WaypostError) => {
    expectTypeOf(failures.map(({ to }) => to.userId)).toEqualTypeOf<(string | undefined)[]>()
    return mail.send('Hi', { to: failures.map(({ to }) => to) })
  })
}

it('`to` may be one, many or everyone, and the results keep the type of a list', () => {
  expect(useRecipients).toBeTypeOf('function')
})

it('the API’s types accept correct use and reject mistakes', () => {
  expect(useTypes).toBeTypeOf('function')
})
