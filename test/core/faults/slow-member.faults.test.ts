// Tests a member that stops reading from its socket to a real edge. The edge queues data for that
// member only up to a limit, and then returns an error to senders. The other members are not
// delayed. When the slow member resumes reading, it has missed only the refused messages.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { splitFrames } from '../../../protocol/core/wire/batch.ts'
import { decode, encode } from '../../../protocol/core/wire/frames.ts'
import { UNREAD_BYTES_MAX } from '../../../protocol/rooms/server/limits.ts'
import { NodeMember, newJoin, roomUrl } from '../../support/clients/node-member.ts'
import { createSubprotocols } from '../../support/clients/passes.ts'
import { RawSocket } from '../../support/network/raw-socket.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const CHUNK = 60_000
// The total of 6.6 MB is 1.5 times the limit on unread bytes, but within a sender's burst
// allowance.
const CHUNKS = 110

let edge: LocalEdge
const sockets: RawSocket[] = []
const members: NodeMember[] = []

beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(async () => {
  for (const socket of sockets) {
    socket.destroy()
  }

  for (const { socket } of members) {
    socket.close()
  }

  await edge?.stop()
})

async function join(room: string): Promise<{ member: NodeMember; address: number }> {
  const member = await NodeMember.join(edge.url, room)
  members.push(member)
  return { member, address: (await member.next('welcome')).address }
}

it('a slow member does not delay other members, and the edge queues only a limited amount of data for it', async () => {
  const slow = await RawSocket.open(roomUrl(edge.url, 'slow'), await createSubprotocols(newJoin()))
  sockets.push(slow)
  const relayed = () => slow.messages.flatMap((message) => splitFrames(message).map(decode))
  await slow.until(() => relayed().some(({ kind }) => kind === 'welcome'))
  const [welcome] = relayed()
  const address = welcome?.kind === 'welcome' ? welcome.address : 0
  const [alice, bob, carol] = [await join('slow'), await join('slow'), await join('slow')]
  slow.stopsReading()

  const waits: number[] = []
  for (let n = 0; n < CHUNKS; n++) {
    const payload = new Uint8Array(CHUNK).fill(n)
    alice.member.send({ kind: 'relay', address, payload })

    if (n % 5 !== 0) {
      continue
    }

    // Meanwhile two other members exchange messages.
    const beganAtMs = performance.now()
    bob.member.send({ kind: 'relay', address: carol.address, payload: utf8(`${n}`) })
    expect((await carol.member.next('relay')).payload).toEqual(utf8(`${n}`))
    waits.push(performance.now() - beganAtMs)
  }

  // The room has handled all chunks when this message returns. The slow member's own message then
  // follows those that the room has taken.
  alice.member.send({ kind: 'relay', address: alice.address, payload: utf8('done') })
  await alice.member.next('relay')
  slow.readsAgain()
  slow.send(encode({ kind: 'sweep' }))
  await slow.until(() => relayed().some(({ kind }) => kind === 'swept'))

  const chunks = () => relayed().filter((frame) => frame.kind === 'relay')
  const taken = chunks().length
  expect(taken * CHUNK).toBeLessThanOrEqual(UNREAD_BYTES_MAX)
  expect(taken * CHUNK).toBeGreaterThan(UNREAD_BYTES_MAX - 3 * CHUNK)
  expect(Math.max(...waits)).toBeLessThan(1_000)

  expect(chunks().map(({ payload }) => payload[0])).toEqual(
    Array.from({ length: taken }, (_, n) => n),
  )
  const bytes = relayed().reduce((sum, frame) => sum + encode(frame).length, 0)
  slow.send(encode({ kind: 'drained', bytes }))

  // Once the slow member reports how many bytes it has read, it receives messages again.
  // This message follows the report on the same socket, so it shows that the room has the report.
  slow.send(encode({ kind: 'relay', address: alice.address, payload: utf8('drained') }))
  await alice.member.next('relay')
  alice.member.send({ kind: 'relay', address, payload: utf8('welcome back') })
  await slow.until(() => chunks().length === taken + 1)
  console.log(
    `slow member: ${taken} of ${CHUNKS} chunks taken; others waited ${Math.max(...waits).toFixed(0)} ms at most`,
  )
})
