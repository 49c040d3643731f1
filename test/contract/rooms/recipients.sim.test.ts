// Tests calls whose `to` is a list, in rooms and with mail.

import { beforeEach, describe, expect, it } from 'vitest'
import type { ReadyRoom, WaypostError } from '../../../client/index.ts'
import { MINUTE, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'

const [BOB, CY, NOBODY] = [{ userId: 'bob' }, { userId: 'cy' }, { userId: 'nobody' }]

let team: Team
let received: string[]
beforeEach(async () => {
  team = await startTeam()
  received = []
})

/** Resolves to the error of a call, with the recipient and the code of each failure. */
async function failureOf(call: Promise<unknown>) {
  const error = await call.then(
    () => expect.fail('the call has resolved'),
    (error: WaypostError) => error,
  )

  const failures = error.failures?.map((failure) => [failure.to, failure.error.code])
  return { code: error.code, failures }
}

describe('in a room', () => {
  let ada: Tab
  let room: ReadyRoom

  /** Joins with a tab that records its messages and files. Cy declines all files. */
  async function join(userId: string, device: string): Promise<void> {
    const tab = await team.device(userId, device).open()
    await tab.run(async (waypost) => {
      const chat = (await waypost.room('lobby').ready).channel('chat')
      chat.on('message', (text) => received.push(`${userId} ${device}: ${text}`))
      chat.on('file', async (offer) => {
        if (userId === 'cy') {
          return offer.decline()
        }

        const file = await offer.accept()
        received.push(`${userId}: ${file.size} bytes`)
      })
    })
  }

  beforeEach(async () => {
    await join('bob', 'laptop')
    await join('bob', 'phone')
    await join('cy', 'laptop')
    await join('dan', 'laptop')

    ada = await team.device('ada').open()
    room = await ada.run((waypost) => waypost.room('lobby').ready)
    await team.until(() => room.peers.length === 4)
  })

  it('reaches each listed tab once, and nobody else', async () => {
    const peers = room.peers.filter(({ userId }) => userId !== 'dan')
    const cy = peers.find(({ userId }) => userId === 'cy')

    const to = [...peers, BOB, ...peers, BOB]
    const receipts = await ada.run(() => room.channel('chat').send('hi', { to }))
    await team.advance(MINUTE)

    expect(receipts.map((receipt) => receipt.to)).toEqual([cy, BOB])
    expect(received.sort()).toEqual(['bob laptop: hi', 'bob phone: hi', 'cy laptop: hi'])
  })

  it('sends nothing to an empty list', async () => {
    const chat = room.channel('chat')
    expect(await ada.run(() => chat.send('hi', { to: [] }))).toEqual([])
    await ada.run(() => chat.sendFile(new Blob(['abc']), { to: [] }))

    await team.advance(MINUTE)
    expect(received).toEqual([])
  })

  it('suggests { userId } for the name of a user, in a room and in mail', async () => {
    const advice = 'To address a user, pass { userId: "bob" }.'

    const inRoom = ada.run(() => room.channel('chat').send('hi', { to: ['bob'] }))
    await expect(inRoom).rejects.toMatchObject({ hint: advice })

    const byMail = ada.run((waypost) => waypost.channel('dm').send('hi', { to: ['bob'] }))
    await expect(byMail).rejects.toThrow(`not a peer id: "bob". ${advice}`)
  })

  it('does not take a connection id for the name of a user', async () => {
    const to = room.peers[0]?.connectionId as string

    const sending = ada.run(() => room.channel('chat').send('hi', { to }))

    await expect(sending).rejects.toMatchObject({ hint: expect.stringContaining('`room.peers`') })
  })

  it('calls an absent user a user, and advises the feature for mail', async () => {
    const sending = ada.run(() => room.channel('chat').send('hi', { to: NOBODY }))
    await expect(sending).rejects.toMatchObject({
      message: `the user ${NOBODY.userId} is not in the room 'lobby'`,
      hint: expect.stringContaining('openMail(waypost)'),
    })
  })

  it('sends to everyone if the options are undefined', async () => {
    await ada.run(() => room.channel('chat').send('hi', undefined))
    await team.advance(MINUTE)
    expect(received).toHaveLength(4)
  })

  it('sends nothing if an entry is not a recipient', async () => {
    const sending = ada.run(() => room.channel('chat').send('hi', { to: [CY, undefined as never] }))
    await expect(sending).rejects.toThrow('must be a peer')

    await team.advance(MINUTE)
    expect(received).toEqual([])
  })

  it('names those who have failed, and delivers to the others in order', async () => {
    const chat = room.channel('chat')
    const sending = ada.run(() =>
      Promise.all([chat.send(1, { to: [NOBODY, CY] }), chat.send(2, { to: CY })]),
    )

    expect(await failureOf(sending)).toEqual({
      code: 'peer-unreachable',
      failures: [[NOBODY, 'peer-unreachable']],
    })
    await team.advance(MINUTE)
    expect(received).toEqual(['cy laptop: 1', 'cy laptop: 2'])
  })

  it('sends a file to all who accept it, and names the others', async () => {
    const to = [CY, BOB, NOBODY, BOB]
    const sending = ada.run(() => room.channel('chat').sendFile(new Blob(['abc']), { to }))

    expect(await failureOf(sending)).toEqual({
      code: 'peer-unreachable',
      failures: [
        [CY, 'declined'],
        [NOBODY, 'peer-unreachable'],
      ],
    })
    await team.advance(MINUTE)
    expect(received).toEqual(['bob: 3 bytes'])
  })
})

it('mails each user in a list, and names one who is unknown', async () => {
  for (const { userId } of [BOB, CY]) {
    const tab = await team.device(userId).open()
    await team.advance(MINUTE)
    await tab.close()
  }

  const ada = await team.device('ada').open()
  const to = [BOB, NOBODY, CY, BOB]
  const { failures } = await failureOf(
    ada.run((waypost) => waypost.channel('dm').send('hi', { to })),
  )
  expect(failures?.map(([recipient]) => recipient)).toEqual([NOBODY])

  for (const { userId } of [BOB, CY]) {
    const tab = await team.device(userId).open()
    await tab.run((waypost) => waypost.channel('dm').on('message', () => received.push(userId)))
  }

  await team.advance(MINUTE)
  expect(received.sort()).toEqual(['bob', 'cy'])
})
