// Tests mail between logged-in users, and that it behaves the same with and without a shared room,
// in another tab and on another device.

import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { getFeatureHost } from '../../../client/host/index.ts'
import type {
  Contact,
  MailReceipt,
  MessageInfo,
  ReadyRoom,
  ReadyWaypost,
} from '../../../client/index.ts'
import { openWithSealingKey } from '../../../client/mail/keys/next-login.ts'
import { MailboxApi } from '../../../client/mail/mailboxes/mailbox-api.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { reportOf } from '../../support/clients/report.ts'
import { CLOSED, TokenEndpoint, withAccess } from '../../support/clients/tokens.ts'
import { newUser, openUser, withOutage } from '../../support/clients/users.ts'
import { FlakyProxy } from '../../support/network/flaky-proxy.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: CLOSED })
})
afterAll(() => edge?.stop())
afterEach(() => void vi.restoreAllMocks())

/** Opens a tab on one of the user's devices, and records the events of its channel 'dm'. */
async function openTab(userId: string, device = 1, url = edge.url) {
  const waypost = await openUser(url, userId, device, { access: { claims: { role: 'editor' } } })
  const dm = waypost.channel<string, string | undefined>('dm')
  const received: ({ text: string } & MessageInfo<Contact>)[] = []
  const receipts: MailReceipt[] = []
  dm.on('message', (text, info) => void received.push({ text, ...info }))
  dm.on('receipt', (receipt) => receipts.push(receipt))
  const texts = () => received.map(({ text }) => text)
  const states = (id: string) => receipts.filter((one) => one.id === id).map(({ state }) => state)

  return {
    waypost,
    dm,
    received,
    receipts,
    texts,
    states,
    user: { userId },
    contact: { id: waypost.id, userId },
  }
}

async function open(userId: string, device = 1, url = edge.url) {
  const tab = await openTab(userId, device, url)
  await expect.poll(() => reportOf(tab.waypost).mail?.state).toBe('open')
  return tab
}

async function meet(...tabs: { readonly waypost: ReadyWaypost }[]) {
  const name = newRoom()
  const rooms: ReadyRoom[] = []

  for (const { waypost } of tabs) {
    rooms.push(await waypost.room(name).ready)
  }

  for (const room of rooms) {
    await expect.poll(() => room.peers.length).toBe(tabs.length - 1)
  }

  return rooms
}

/** Makes requests to the directory fail until the returned function is called. */
function breakDirectory(): () => void {
  const realFetch = fetch
  const spy = vi
    .spyOn(globalThis, 'fetch')
    .mockImplementation(async (url, init) =>
      String(url).includes('/v1/users') ? new Response('', { status: 503 }) : realFetch(url, init),
    )

  return () => spy.mockRestore()
}

it.for(['with', 'without'])(
  'a message %s a shared room has the same details in each tab, and each receipt comes once',
  async (room) => {
    const via = 'mailbox'
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const second = await openTab(bob.user.userId)

    if (room === 'with') {
      await meet(ada, bob, second)
    }

    const beforeMs = Date.now()
    const sending = ada.dm.send('Hi', { to: bob.user })
    const afterMs = Date.now()
    const { id } = sending
    expect([await sending, ada.receipts]).toEqual([{ id, via }, []])
    const expected = [
      {
        text: 'Hi',
        from: ada.contact,
        id,
        via,
        sentAt: expect.any(Date),
        signal: expect.any(AbortSignal),
      },
    ]

    await expect.poll(() => [bob.received, second.received]).toEqual([expected, expected])
    expect(bob.received[0]!.sentAt.getTime()).toBeGreaterThanOrEqual(beforeMs)
    expect(bob.received[0]!.sentAt.getTime()).toBeLessThanOrEqual(afterMs)
    const receipt = { id, to: bob.waypost.id, ...bob.user }
    await expect
      .poll(() => ada.receipts)
      .toEqual(['delivered', 'handled'].map((state) => ({ ...receipt, state })))
  },
)

it('an offline reply is queued for a user whose message came through a room', async () => {
  const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
  const [room] = await meet(ada, bob)
  expect((await ada.dm.send('Hi', { to: room!.peers[0]! })).via).toBe('relay')
  await expect
    .poll(() => getFeatureHost(bob.waypost, 'users').storage.list('pins/'))
    .toHaveLength(1)
  await bob.waypost.close()
  const offline = await openUser(edge.url, bob.user.userId, 1, withOutage)
  const sending = offline.channel('dm').send('Hello', { to: ada.user, timeoutMs: 500 })
  const { id } = sending
  await expect(sending).rejects.toMatchObject({ code: 'timeout', messageId: id })
  await expect.poll(() => getFeatureHost(offline, 'mail').storage.list('out/')).not.toEqual([])
  await offline.close()
  const again = await open(bob.user.userId)
  await expect.poll(() => ada.received).toMatchObject([{ text: 'Hello', id }])
  await expect.poll(() => again.states(id)).toContain('handled')
})

it.for([
  ['the device is offline', false, withOutage],
  ['the token server is down', true, withOutage],
  ['the lookup hangs', true, { token: new TokenEndpoint('hangs').token }],
] as const)(
  'mail to users who were never looked up survives a reload if %s',
  async ([, onLine, options]) => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const nobody = { userId: newUser('nobody') }
    await ada.waypost.close()
    Object.assign(navigator, { onLine })
    onTestFinished(() => void Reflect.deleteProperty(navigator, 'onLine'))

    const offline = await openUser(edge.url, ada.user.userId, 1, options)
    const dm = offline.channel('dm')
    const lost = dm.send('lost', { to: nobody, timeoutMs: 300 })
    const sent = [...'abcd'].map((text) => dm.send(text, { to: bob.user, timeoutMs: 300 }))
    const codes = await Promise.all([lost, ...sent].map((sending) => codeOf(sending)))
    expect(codes).toEqual(Array(5).fill('timeout'))
    await expect.poll(() => reportOf(offline).mail?.outbox).toBe(5)
    await offline.close()

    Reflect.deleteProperty(navigator, 'onLine')
    const again = await open(ada.user.userId)
    await expect.poll(bob.texts).toEqual([...'abcd'])
    await expect.poll(() => again.states(sent[0]!.id)).toContain('handled')
    const error = { code: 'not-found', message: expect.any(String) }
    await expect
      .poll(() => again.receipts)
      .toContainEqual({ id: lost.id, to: undefined, ...nobody, state: 'failed', error })
  },
)

it('mail that waits for the directory is sent, refused or withdrawn like any other', async () => {
  const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
  const repair = breakDirectory()
  const withdrawal = new AbortController()
  const unknown = codeOf(ada.dm.send('lost', { to: { userId: newUser('nobody') } }))
  const withdrawn = codeOf(ada.dm.send('oops', { to: bob.user, signal: withdrawal.signal }))
  const first = ada.dm.send('first', { to: bob.user })
  await expect.poll(() => reportOf(ada.waypost).mail?.outbox).toBe(3)

  withdrawal.abort()
  repair()
  await Promise.all([first, ada.dm.send('second', { to: bob.user })])
  expect([await unknown, await withdrawn]).toEqual(['user-unknown', 'aborted'])
  await expect.poll(bob.texts).toEqual(['first', 'second'])
})

it('a message to one tab gets a receipt, and so does one whose send() has timed out', async () => {
  const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
  const [room] = await meet(ada, bob)
  const error = await ada.dm
    .send('late', { to: bob.waypost.id, timeoutMs: 1 })
    .catch((error) => error)
  const { id } = await ada.dm.send('to a tab', { to: room!.peers[0]! })
  await expect
    .poll(() => [ada.states(error.messageId), ada.states(id)].join())
    .toBe('delivered,handled,delivered')
})

it('all devices of both users see a conversation, and receipts reach the device that sent the message', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const [laptop, bob] = await Promise.all([open(adaId), open(bobId)])
  const [phone, tablet, tab] = await Promise.all([open(adaId, 2), open(bobId, 2), openTab(adaId)])
  await tablet.waypost.close()
  const texts = ['one', 'two', 'three']
  const sent = await Promise.all(
    texts.map((text) => laptop.dm.send(text, { to: bob.user, copyToSelf: true })),
  )
  await expect.poll(bob.texts).toEqual(texts)
  const copies = bob.received.map((message) => ({
    ...message,
    signal: expect.any(AbortSignal),
    to: bob.contact,
  }))

  await expect.poll(() => [phone.received, tab.received]).toEqual([copies, copies])
  await expect.poll((await open(bobId, 2)).texts).toEqual(texts)
  await phone.dm.send('four', { to: bob.waypost.id, copyToSelf: true })
  await expect
    .poll(() => laptop.received)
    .toMatchObject([{ text: 'four', from: laptop.contact, to: bob.contact }])

  for (const { id } of sent) {
    await expect.poll(() => laptop.states(id)).toEqual(['delivered', 'handled'])
  }

  expect(laptop.receipts.every(({ to }) => to === bob.waypost.id)).toBe(true)
})

it('a user who has never connected is unknown, and a single device needs no copy', async () => {
  const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
  expect(await codeOf(ada.dm.send('Hi', { to: { userId: newUser() } }))).toBe('user-unknown')
  await ada.dm.send('Hi', { to: bob.user, copyToSelf: true })
  await expect.poll(() => ada.waypost.status().unsent).toBe(0)
  expect([ada.received, reportOf(ada.waypost).failures]).toEqual([[], undefined])
})

it('mail to a known user is queued while the sender is offline, and survives a reload', async () => {
  const proxy = await FlakyProxy.before(edge.port)
  onTestFinished(() => proxy.close())
  const [ada, bob] = await Promise.all([open(newUser('ada'), 1, proxy.url), open(newUser('bob'))])
  await ada.dm.send('online', { to: bob.user })
  await ada.waypost.close()
  proxy.refuse()
  const offline = await openTab(ada.user.userId, 1, proxy.url)
  const { messageId } = await offline.dm
    .send('offline', { to: bob.user, timeoutMs: 500 })
    .catch((error) => error)
  await offline.waypost.close()
  proxy.recover()
  const again = await open(ada.user.userId, 1, proxy.url)
  await expect.poll(bob.texts).toEqual(['online', 'offline'])
  await expect
    .poll(() => again.receipts)
    .toContainEqual({ id: messageId, to: bob.waypost.id, ...bob.user, state: 'handled' })
})

it.for(['still listed', 'signed out'])(
  'mail follows a user to a new identity, even after send() has timed out, if the old device is %s',
  async (device) => {
    const [ada, old] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const { id: first } = await ada.dm.send('before', { to: old.user })
    await expect.poll(() => ada.states(first)).toContain('handled')

    if (device === 'signed out') {
      await old.waypost.signOut()
    }

    const bob = await openUser(edge.url, old.user.userId, 2, {
      version: 2,
      replace: { identity: true },
    })
    const received: unknown[] = []
    bob.channel('dm').on('message', (text) => received.push(text))
    const late = await ada.dm.send('after', { to: old.user, timeoutMs: 5 }).catch((error) => error)
    await expect.poll(() => ada.states(late.messageId)).toEqual(['delivered', 'handled'])
    expect([received, ada.receipts.at(-1)?.to]).toEqual([['after'], bob.id])
    expect(await codeOf(ada.dm.send('Hi', { to: old.waypost.id }))).toBe('peer-unreachable')
  },
)

it('rooms, requests and streams find the connected peers of a user, even without a persistent identity', async () => {
  const [adaId, bobId] = [newUser('ada'), newUser('bob')]
  const connect = async (userId: string) => ({
    waypost: await openClient(edge.url, withAccess({ userId })),
  })
  const tabs = await Promise.all([
    connect(adaId),
    connect(bobId),
    connect(bobId),
    connect(newUser()),
  ])

  const rooms = await meet(...tabs)
  const to = { userId: bobId }
  const heard: string[] = []

  for (const [index, room] of rooms.entries()) {
    room
      .channel('chat')
      .on(
        'message',
        (text, { sentAt }) => void heard.push(`${index} ${text} ${sentAt > new Date(0)}`),
      )

    tabs[index]!.waypost.channel('who').on('message', () => index)
  }

  const chat = rooms[0]!.channel('chat')
  await chat.send('Hi', { to })
  await expect.poll(() => heard.toSorted()).toEqual(['1 Hi true', '2 Hi true'])
  const who = tabs[0].waypost.channel('who')
  expect([1, 2]).toContain(await who.request('?', { to }))
  await who.open({ to })
  expect(await codeOf(chat.send('Hi', { to: { userId: 'nobody' } }))).toBe('peer-unreachable')
  expect(await codeOf(who.request('?', { to: { userId: 'nobody' } }))).toBe('peer-unreachable')
  await expect(chat.send('Hi', { to: { userId: undefined as never } })).rejects.toThrow(TypeError)
})

it('a first message gets no 401 from a closed edge', async () => {
  const spy = vi.spyOn(globalThis, 'fetch')
  const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
  await ada.dm.send('Hi', { to: bob.waypost.id })
  const responses = spy.mock.settledResults.flatMap(({ type, value }) =>
    type === 'fulfilled' ? [value] : [],
  )
  expect(
    responses.filter(({ url, status }) => status === 401 && url.includes('/mailboxes/')),
  ).toEqual([])
})

it('mail to yourself is refused with a code', async () => {
  const { dm, user, waypost } = await openTab(newUser('ada'))
  for (const to of [user, waypost.id]) {
    const refusal = { code: 'not-allowed', hint: 'Name another peer in `to`.' }
    await expect(dm.send('Hi', { to })).rejects.toMatchObject(refusal)
  }
})

it('mail to a mailbox that does not list its device yet waits, and is then encrypted for that device', async () => {
  const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
  vi.spyOn(MailboxApi.prototype, 'getDevices').mockResolvedValueOnce({ devices: [] })
  const put = vi.spyOn(MailboxApi.prototype, 'put')
  await ada.dm.send('one', { to: bob.user })
  await expect.poll(bob.texts).toEqual(['one'])
  await bob.dm.send('two', { to: ada.user })
  await expect.poll(ada.texts).toEqual(['two'])
  await ada.dm.send('three', { to: bob.user })
  const messages = put.mock.calls
    .flatMap(([, puts]) => puts)
    .filter(({ priority }) => priority === 'normal')
  expect(messages.map(({ proof }) => proof.kind)).toEqual(['login', 'access', 'access'])
})

describe('when a user signs out', () => {
  it.for(['leading', 'second'])('in the %s tab, the receipts are sent first', async (which) => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const tab = which === 'second' ? await openTab(bob.user.userId) : bob
    const received = new Promise((resolve) => tab.dm.on('message', (text) => void resolve(text)))
    const signedOut = received.then(() => tab.waypost.signOut({ timeoutMs: 60_000 }))
    const [{ id }] = await Promise.all([ada.dm.send('Hi', { to: bob.user }), signedOut])
    await expect.poll(() => ada.states(id)).toEqual(['delivered', 'handled'])
  })

  it('mail is either refused or kept for the next login, and the sender can sign out too', async () => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const phone = await open(bob.user.userId, 2)

    // One device leaves at a time, so that a single put carries the next message. With two, the
    // outcome would depend on the order of their answers, as the test below shows.
    for (const { waypost } of [phone, bob]) {
      await ada.dm.send('before', { to: bob.user })
      await waypost.signOut()
    }

    await expect(ada.dm.send('refused', { to: bob.user })).rejects.toMatchObject({
      code: 'peer-unreachable',
      message: expect.stringContaining(`'${bob.user.userId}' have signed out`),
      hint: expect.stringContaining('keepForNextLogin'),
    })

    const texts = ['one', 'x'.repeat(300_000), 'three']
    await Promise.all(
      texts.map((text) => ada.dm.send(text, { to: bob.user, keepForNextLogin: true })),
    )
    await ada.waypost.signOut()
    const next = await open(bob.user.userId, 3)
    await expect
      .poll(() => next.received)
      .toMatchObject(texts.map((text) => ({ text, from: ada.contact })))
  })

  it('mail is not called unsent while one of the mailboxes has yet to answer', async () => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const phone = await open(bob.user.userId, 2)
    await ada.dm.send('before', { to: bob.user })
    await Promise.all([bob.waypost.signOut(), phone.waypost.signOut()])

    const { put } = MailboxApi.prototype
    const slowAnswer = Promise.withResolvers<void>()
    onTestFinished(() => slowAnswer.resolve())
    let isFirst = true
    vi.spyOn(MailboxApi.prototype, 'put').mockImplementation(async function (
      this: MailboxApi,
      ...args
    ) {
      if (isFirst && args[1][0]?.priority === 'normal') {
        isFirst = false
        await slowAnswer.promise
      }

      return put.apply(this, args)
    })

    await expect(ada.dm.send('unsure', { to: bob.user })).rejects.toMatchObject({
      code: 'peer-unreachable',
      hint: expect.stringContaining('may have arrived'),
    })
  })

  it('mail for the next login survives a reload of its sender, and gets receipts', async () => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    await Promise.all([ada.waypost.close(), bob.waypost.signOut()])
    const offline = await openUser(edge.url, ada.user.userId, 1, withOutage)
    const sending = offline.channel('dm').send('Hi', { to: bob.waypost.id, keepForNextLogin: true })
    const outcome = codeOf(sending)
    await expect.poll(() => getFeatureHost(offline, 'mail').storage.list('out/')).not.toEqual([])
    await offline.close()
    expect(await outcome).toBe('closed')
    const again = await open(ada.user.userId)
    await expect.poll(() => again.waypost.status().unsent).toBe(0)
    await expect.poll((await open(bob.user.userId)).texts).toEqual(['Hi'])
    await expect.poll(() => again.states(sending.id)).toEqual(['delivered', 'handled'])
  })

  it('according to a lying edge, only the message that allows it is encrypted with the long-term key', async () => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const put = vi.spyOn(MailboxApi.prototype, 'put')
    const lie = vi
      .spyOn(MailboxApi.prototype, 'getDevices')
      .mockResolvedValue({ devices: [], hasRemovals: true })
    await ada.dm.send('weak', { to: bob.user, keepForNextLogin: true })
    expect(await codeOf(ada.dm.send('refused', { to: bob.user }))).toBe('peer-unreachable')
    lie.mockRestore()
    await expect.poll(bob.texts).toEqual(['weak'])
    await bob.dm.send('reply', { to: ada.user })
    await ada.dm.send('strong', { to: bob.user, keepForNextLogin: true })
    await expect.poll(() => [ada.texts(), bob.texts()]).toEqual([['reply'], ['weak', 'strong']])
    const envelopes = put.mock.calls.flatMap(([, puts]) => puts.map(({ envelope }) => envelope))
    const opened = await Promise.all(
      envelopes.map((each) => openWithSealingKey(getFeatureHost(bob.waypost, 'mail'), each)),
    )
    expect(opened.map(({ kind }) => kind)).toEqual(
      envelopes.map((_, i) => (i === 0 ? 'opened' : 'drop')),
    )

    // Neither side may continue the session that began with the long-term key.
    const [weak] = opened.flatMap((each) =>
      each.kind === 'opened' ? each.sessionRecord.sessions : [],
    )

    for (const { waypost } of [ada, bob]) {
      for (const [, bytes] of await getFeatureHost(waypost, 'mail').storage.list('peer/')) {
        expect(Buffer.from(bytes).includes(Buffer.from(weak!.id))).toBe(false)
      }
    }
  })
})

describe('when the directory fails', () => {
  it('mail waits for it, and does not go to whoever a room lists under that user', async () => {
    const [ada, bob] = await Promise.all([open(newUser('ada')), open(newUser('bob'))])
    const guest = await openClient(edge.url, withAccess(bob.user))
    const overheard: unknown[] = []
    guest.channel('dm').on('message', (text) => void overheard.push(text))

    const repair = breakDirectory()
    const first = ada.dm.send('first', { to: bob.user })
    await expect.poll(() => reportOf(ada.waypost).mail?.outbox).toBe(1)
    await meet(ada, { waypost: guest })
    const second = ada.dm.send('second', { to: bob.user })
    await expect.poll(() => overheard.length + reportOf(ada.waypost).mail!.outbox).toBe(2)

    repair()
    await Promise.all([first, second])
    expect(overheard).toEqual([])
    await expect.poll(bob.texts).toEqual(['first', 'second'])
  })

  it('mail from a new sender waits in order, also across a reload, while other mail passes', async () => {
    const [ada, bob, cyd] = await Promise.all([
      open(newUser('ada')),
      open(newUser('bob')),
      open(newUser('cyd')),
    ])

    await cyd.dm.send('known', { to: bob.user })
    await expect.poll(bob.texts).toEqual(['known'])
    const repair = breakDirectory()

    for (const text of ['one', 'two']) {
      await ada.dm.send(text, { to: bob.waypost.id })
    }

    await cyd.dm.send('passes', { to: bob.user })
    await expect.poll(bob.texts).toEqual(['known', 'passes'])
    await bob.waypost.close()
    const again = await open(bob.user.userId)
    repair()
    await expect
      .poll(() => again.received)
      .toMatchObject(['one', 'two'].map((text) => ({ text, from: ada.contact })))
  })
})
