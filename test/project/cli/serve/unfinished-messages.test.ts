// Tests how `waypost serve` holds back WebSocket messages until they are complete.

import { PassThrough } from 'node:stream'
import { setImmediate as settle } from 'node:timers/promises'
import { expect, it, onTestFinished, vi } from 'vitest'
import { forwardWholeMessages } from '../../../../cli/serve/forward.ts'
import { MemoryPool, POOL_BYTES } from '../../../../cli/serve/front-context.ts'
import { MessageScanner } from '../../../../cli/websocket-frames.ts'

const hex = (text: string, zeros = 0) =>
  Buffer.concat([Buffer.from(text, 'hex'), Buffer.alloc(zeros)])

const MASK = '00000000'
const SHORT = hex(`8283${MASK}`, 3)
const MESSAGES = [
  SHORT,
  hex(`8980${MASK}`), // an empty ping
  hex(`82fe0100${MASK}`, 256),
  hex(`82ff0000000000010000${MASK}`, 65_536),
  hex('8102', 2), // not masked
  Buffer.concat([hex(`0281${MASK}`, 1), hex(`8980${MASK}`), hex(`8081${MASK}`, 1)]),
]

it('finds the end of each message, but not of a fragment or of a ping between fragments', () => {
  const scanner = new MessageScanner()

  for (const message of MESSAGES) {
    const ends = [...message].map((byte) => scanner.scan(Buffer.of(byte)))
    expect(ends.indexOf(1)).toBe(message.length - 1)
  }

  const all = Buffer.concat(MESSAGES)
  expect(scanner.scan(Buffer.concat([all, SHORT.subarray(0, 7)]))).toBe(all.length)
})

function connect(pool: MemoryPool, onDrop = () => {}) {
  const [client, server] = [new PassThrough(), new PassThrough()]
  const drop = () => {
    client.destroy()
    onDrop()
  }

  forwardWholeMessages({ pool, drop }, client, server, 'unknown')
  return { client, server }
}

it('forwards a message only when it is complete', async () => {
  const { client, server } = connect(new MemoryPool())

  client.write(Buffer.concat([SHORT, SHORT.subarray(0, 4)]))
  await settle()
  expect(server.read(server.readableLength)).toEqual(SHORT)

  client.write(SHORT.subarray(4))
  await settle()
  expect(server.read(server.readableLength)).toEqual(SHORT)
})

it('drops a client whose message has too many frames, but not one with many messages', async () => {
  const pool = new MemoryPool()
  const [honest, attacker] = [connect(pool), connect(pool)]

  honest.client.write(hex(`8280${MASK}`.repeat(20_000)))
  attacker.client.write(hex(`0280${MASK}${`0080${MASK}`.repeat(20_000)}`))
  await settle()

  expect([honest.client.destroyed, attacker.client.destroyed]).toEqual([false, true])
})

it.each([
  ['are unfinished', `82ff0000000002000000${MASK}`],
  ['the server does not read', `82ff0000000001800000${MASK}`],
])('drops the oldest sockets when the pool is full of messages that %s', async (_, header) => {
  const pool = new MemoryPool()
  const idle = connect(pool)
  idle.client.write(SHORT)
  const message = hex(header, (3 / 8) * POOL_BYTES)

  const attackers = Array.from({ length: 4 }, () => connect(pool))
  for (const { client } of attackers) {
    await settle()
    client.write(message)
  }

  await settle()

  expect(attackers.map(({ client }) => client.destroyed)).toEqual([true, true, false, false])
  expect(idle.client.destroyed).toBe(false)
})

it.each([
  ['a slow, small message from fast, large ones', 16_000, 3_000, 25 * 2 ** 20, 200],
  ['a large message from small ones that are parked', 900_000, 1_000, 2 ** 19 - 1_024, 60_000],
])('protects %s', (_, honestBytes, honestAgeMs, attackBytes, attackAgeMs) => {
  let nowMs = 0
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs)
  onTestFinished(() => clock.mockRestore())
  const onDrop = vi.fn()
  const pool = new MemoryPool()

  const begin = (bytes: number, atMs: number) => {
    const { client } = connect(pool, onDrop)
    nowMs = atMs
    client.emit('data', hex(`82ff0000000010000000${MASK}`, bytes))

    return client
  }

  const honest = begin(honestBytes, -honestAgeMs)
  for (let bytes = honestBytes + attackBytes; bytes < POOL_BYTES - 2 ** 17; bytes += attackBytes) {
    begin(attackBytes, -attackAgeMs)
  }

  begin(2 * attackBytes, 0)

  expect(honest.destroyed).toBe(false)
  expect(onDrop).toHaveBeenCalled()
})
