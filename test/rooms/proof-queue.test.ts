// Tests the order and the limit of the queue in which a socket's events wait for password checks.

import { setImmediate as settle } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { ProofQueue, WAITING_BYTES_MAX } from '../../client/rooms/proof-queue.ts'
import { MIB } from '../../protocol/core/base/units.ts'
import { encode } from '../../protocol/core/wire/frames.ts'
import { joins, member } from './client/fake-room.ts'

function createQueue() {
  const checks: PromiseWithResolvers<boolean>[] = []
  const handled: string[] = []
  const giveUp = vi.fn()

  const hasProof = () => {
    checks.push(Promise.withResolvers())
    return checks.at(-1)!.promise
  }
  const queue = new ProofQueue({ hasProof, giveUp })

  const add = (name: string, data: Uint8Array | string) =>
    void queue.add(data, (proven) =>
      handled.push([name, ...proven.map(({ peer }) => peer[0])].join(' ')),
    )

  async function decide(index: number, hasProof: boolean): Promise<void> {
    await settle()
    checks[index]!.resolve(hasProof)
    await settle()
  }

  return { queue, checks, handled, giveUp, add, decide }
}

it('keeps the order of events, and checks one message at a time', async () => {
  const { checks, handled, add, decide } = createQueue()
  add('roster', encode({ kind: 'roster', last: true, members: [member(1), member(2)] }))
  add('garbage', Uint8Array.of(255))
  add('member', encode(joins(member(3))))
  add('close', '')

  await decide(1, true)
  expect([handled, checks.length]).toEqual([[], 2])

  await decide(0, false)
  expect(handled).toEqual(['roster 2', 'garbage'])

  await decide(2, true)
  expect(handled).toEqual(['roster 2', 'garbage', 'member 3', 'close'])
})

it('gives up the socket if too much waits, but not for what has passed', async () => {
  const { handled, giveUp, add, decide } = createQueue()
  const fill = (bytes: number) => add('text', ' '.repeat(bytes))

  fill(WAITING_BYTES_MAX - MIB)
  await settle()
  add('member', encode(joins(member(1))))
  fill(WAITING_BYTES_MAX - MIB)
  await settle()
  expect(giveUp).not.toHaveBeenCalled()

  fill(MIB)
  await decide(0, true)
  add('later', 'pong')
  await settle()

  expect(giveUp).toHaveBeenCalledOnce()
  expect(handled).toEqual(['text'])
})

it('gives up the socket if WebCrypto fails, instead of hiding a member for good', async () => {
  const { checks, handled, giveUp, add } = createQueue()
  const failure = new Error('out of memory')
  add('member', encode(joins(member(1))))
  add('later', 'pong')

  await settle()
  checks[0]!.reject(failure)
  await settle()

  expect([giveUp.mock.calls, handled]).toEqual([[[failure]], []])
})

it('reports the error of a handler, and goes on', async () => {
  const { queue, handled, add } = createQueue()
  const failing = queue.add('pong', () => expect.fail('a bug'))
  add('later', 'pong')

  await expect(failing).rejects.toThrow('a bug')
  await settle()
  expect(handled).toEqual(['later'])
})
