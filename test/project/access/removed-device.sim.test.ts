// Tests a thief who has a user's phone and one token, and whose client ignores its removal.

import { beforeEach, expect, it } from 'vitest'
import type { ReadyRoom, ReadyWaypost } from '../../../client/index.ts'
import { RENEWAL_GRACE_MS } from '../../../protocol/core/access/revocation.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { blacklistClient } from '../../../protocol/features/admin/blacklist/blacklist-cache.ts'
import { SHORT_COPY_AGE_MS } from '../../../protocol/features/admin/blacklist/limits.ts'
import { encodeLogEntry, type LogEntry } from '../../../protocol/features/documents/entry.ts'
import { OBJECTS_PER_LOGIN_MAX } from '../../../protocol/features/users/limits.ts'
import { directoryShard } from '../../../protocol/features/users/shards.ts'
import { listNames, openCopy, SETTLE_MS } from '../../sim/clients/document-copy.ts'
import {
  errorCode,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../sim/clients/team.ts'

const SOON_MS = RENEWAL_GRACE_MS + SECOND

let team: Team
let laptop: Tab
let thief: Tab
let bob: Tab
/** While this is set, the thief does not close its sockets when the edge asks for a new token. */
let ignoresRenewals: boolean

async function stealPhone(vars: Record<string, unknown> = {}) {
  team = await startTeam({ vars })
  laptop = await team.device('ada').open()
  bob = await team.device('bob').open({ relayOnly: false })

  const token = await laptop.run(() => team.token({ userId: 'ada' }))
  ignoresRenewals = false
  const stolenToken = () => (ignoresRenewals ? new Promise<never>(() => {}) : token)
  thief = await team.device('ada', 'phone').open({ token: stolenToken, relayOnly: false })
  team.sdk.getUsers(thief.waypost).closeIfFatal = () => {}
}
beforeEach(() => stealPhone())

async function removePhone() {
  const id = await thief.run((waypost) => team.sdk.getUsers(waypost).deviceId())
  await laptop.run((waypost) => team.sdk.removeDevice(waypost, id))
}

const join = (tab: Tab, name = 'hall') => tab.run((waypost) => waypost.room(name).ready)

const directLinks = ({ waypost }: Tab) =>
  waypost.status().links.filter(({ via }) => via === 'direct').length

async function joinWithLink() {
  const [hall, stolen] = [await join(bob), await join(thief)]
  await team.until(() => directLinks(bob) === 1)
  return { hall, stolen }
}

it("ends the thief's direct link in a hibernating room, and leaves the owner alone", async () => {
  const { hall, stolen } = await joinWithLink()
  const own = await join(laptop)
  const changes: string[] = []
  own.on('state', (state) => changes.push(state))
  await team.advance(MINUTE)
  team.edge.hibernate()

  ignoresRenewals = true
  await removePhone()
  await team.advance(SOON_MS)

  expect(stolen.state).not.toBe('online')
  expect(directLinks(bob)).toBe(0)
  expect(hall.peers).toHaveLength(1)
  expect(changes).toEqual([])
})

it.each(['before', 'after'])(
  'ends the link of a thief who drops its socket %s the removal',
  async (when) => {
    const { hall } = await joinWithLink()

    if (when === 'before') {
      thief.device.goOffline()
    }

    await removePhone()
    thief.device.goOffline()
    await team.advance(SOON_MS)

    expect([directLinks(bob), hall.peers]).toEqual([0, []])
  },
)

it("removes a revoked user's reconnecting member at once, even if the user has a socket", async () => {
  const hall = await join(await team.device('cy').open())
  await join(laptop)
  await join(thief)
  const phoneId = await thief.run((waypost) => team.sdk.getUsers(waypost).deviceId())
  const states = () => hall.peers.map(({ state }) => state)

  thief.device.goOffline()
  await team.until(() => states().includes('reconnecting'))
  await laptop.run((waypost) => team.sdk.removeDevice(waypost, phoneId))
  await team.advance(SECOND)

  expect(states()).toEqual(['connected'])
})

it('closes a socket that a Worker with an outdated cache has admitted', async () => {
  const hall = await join(bob)
  await join(thief, 'warms the cache')

  // Another isolate handles the removal.
  const shard = directoryShard(team.edge.env as unknown as ServiceEnv, 'default', 'ada')
  team.edge.realm.run(() => void shard.revokeTokens('ada', 2 ** 50, { isKeyExposed: true }))
  thief.start((waypost) => waypost.room('hall').ready.catch(() => {}))

  let presentMs = 0
  for (let passedMs = 0; passedMs < 15 * SECOND; passedMs += 100) {
    await team.advance(100)
    presentMs += hall.peers.length * 100
  }

  expect(presentMs).toBeLessThan(SECOND)
})

it('closes every socket of a thief who has opened as many as it can', async () => {
  await stealPhone({
    RATE_ADDRESS_PER_SECOND: 0,
    TEST_RATE_PEER_PER_SECOND: 0,
  })

  const rooms: ReadyRoom[] = []
  for (let index = 0; index < OBJECTS_PER_LOGIN_MAX + 10; index++) {
    thief.start((waypost) =>
      waypost.room(`room ${index}`).ready.then(
        (room) => rooms.push(room),
        () => {},
      ),
    )
  }

  const connected = () => rooms.filter(({ state }) => state === 'online').length
  await team.until(() => connected() > OBJECTS_PER_LOGIN_MAX - 10)
  await team.advance(2 * SECOND)

  ignoresRenewals = true
  await removePhone()
  await team.advance(SOON_MS)
  expect(connected()).toBe(0)

  const hall = await join(laptop)
  await team.advance(SETTLE_MS)
  expect(hall.state).toBe('online')
})

it('writes no row when a user returns to a room', async () => {
  const rowsWritten = () => team.edge.total('rowsWritten', 'SERVICE_OBJECTS')
  await laptop.run(async (waypost) => (await waypost.room('hall').ready).close())
  await team.advance(MINUTE)
  const before = rowsWritten()

  await join(laptop)
  await team.advance(SECOND)
  expect(rowsWritten()).toBe(before)
})

async function shareBoard() {
  const board = await openCopy(laptop, 'board')
  await board.append('plan')
  await board.run(({ members }) => members.add({ userId: 'bob' }, 'write'))

  const [copy, stolen] = [await openCopy(bob, board.url), await openCopy(thief, 'board')]
  await stolen.expectText('plan')
  return { board, copy, stolen }
}

it('refuses ACL changes at once, while the owner can make them', async () => {
  const { board, copy, stolen } = await shareBoard()
  await removePhone()

  const removal = stolen.run(({ members }) => members.remove(bob.waypost.id))
  expect(await errorCode(removal)).toBe('not-allowed')

  await board.run(({ members }) => members.add({ userId: 'bob' }, 'admin'))
  await copy.until(({ role }) => role === 'admin')
})

/** Makes the thief sign the removal of Bob, without sending it anywhere. */
async function signRemoval(url: string) {
  const { sdk } = team
  return thief.run(async (waypost) => {
    const host = sdk.getFeatureHost(waypost, 'documents')
    const access = await sdk.deriveMemberAccess(host, sdk.parseUrl(url) as never)
    const replica = await sdk.Replica.load(sdk.getOpenVaults(host.waypost), access)
    const changes = await replica.loadAclChanges()
    const entry = await changes.remove(replica.vault.members.acl.slots[1]?.id as Uint8Array)

    return { access, entry: encodeLogEntry(entry as LogEntry) }
  })
}

it("does not let the thief use the owner's keys from an account of its own", async () => {
  const { board, copy, stolen } = await shareBoard()
  await stolen.close()
  const { access, entry } = await signRemoval(board.url)
  await removePhone()

  const mallory = await team.device('mallory').open()
  const replica = await mallory.run(async (waypost) => {
    const loaded = await team.sdk.Replica.load(team.sdk.getOpenVaults(waypost), access)
    loaded.vault.connect()

    return loaded
  })

  await team.until(
    () => replica.vault.status.problem === 'refused' || replica.vault.status.isSynced,
  )
  expect(replica.doc.getText().toString()).toBe('')

  // A member's client uploads an entry that it took from a peer while it was offline.
  await copy.close()
  await bob.run(async (waypost) => {
    const host = team.sdk.getFeatureHost(waypost, 'documents')
    const own = await team.sdk.deriveMemberAccess(host, team.sdk.parseUrl(board.url) as never)
    const relay = await team.sdk.Replica.load(team.sdk.getOpenVaults(host.waypost), own)
    await relay.vault.members.add([entry])
    relay.vault.connect()
  })

  await team.advance(SETTLE_MS)

  expect(board.document.members.list()).toHaveLength(2)
})

it("does not let the thief keep a socket by renewing it with another account's token", async () => {
  const { sdk } = team
  const { board } = await shareBoard()
  const { access } = await signRemoval(board.url)
  let userId = 'ada'
  const token = () => team.token({ userId })
  const throwaway = await thief.device.open({ identity: undefined, token })
  const replica = await throwaway.run(async (waypost) => {
    const loaded = await sdk.Replica.load(sdk.getOpenVaults(waypost), access)
    loaded.vault.connect()

    return loaded
  })

  await team.until(() => replica.vault.status.isSynced)

  userId = 'mallory'
  await removePhone()
  await team.advance(SOON_MS)
  await board.append(' B')
  await team.advance(SETTLE_MS)

  expect(replica.doc.getText().toString()).toBe('plan')
})

it('lets the owner recover after the thief has had the identity banned for flooding', async () => {
  await stealPhone({ RATE_ADDRESS_PER_SECOND: 0 })
  await shareBoard()
  const flood = (waypost: ReadyWaypost) => {
    const { edge } = team.sdk.getFeatureHost(waypost, 'users')
    const requests = Array.from({ length: 300 }, () => edge.fetch('v1/users?userId=bob'))
    return Promise.all(requests)
  }

  const blacklist = blacklistClient(team.edge.env as unknown as ServiceEnv, 'default')
  const report = { peer: parsePeerId(thief.waypost.id), counts: { flooding: 100 } }
  team.edge.realm.run(() => void blacklist.reportOffences(report, 'local'))
  await thief.run(flood)
  await team.advance(40 * SECOND)
  expect(await errorCode(join(laptop))).toBe('not-allowed')

  const secret = () => team.secret('ada', 2)
  const replace = () => laptop.run((waypost) => team.sdk.replaceIdentity(waypost, { secret }))
  expect(await errorCode(replace())).toBe('not-allowed')

  await thief.run(flood)
  await removePhone()
  await team.advance(SHORT_COPY_AGE_MS)
  await thief.run(flood)

  expect(await replace()).toMatchObject({ lost: [] })
})

it('closes the silent document of a peer that is banned elsewhere', async () => {
  const notes = await bob.run((waypost) => team.sdk.openPrivateDocument(waypost, 'notes').ready)
  await team.advance(2 * SHORT_COPY_AGE_MS)

  const blacklist = blacklistClient(team.edge.env as unknown as ServiceEnv, 'default')
  const report = { peer: parsePeerId(bob.waypost.id), counts: { flooding: 1 } }
  team.edge.realm.run(() => void blacklist.reportOffences(report, 'local'))

  await team.until(() => notes.state !== 'online', 1_000)
})

it('recovers although the thief fights back at each step', async () => {
  await stealPhone({ ALLOWANCE_SCALE: '0.1' })
  const { sdk } = team
  const { board, copy, stolen } = await shareBoard()
  const diary = await openCopy(laptop, 'diary')
  await diary.append('private')
  await diary.close()
  const { hall } = await joinWithLink()

  // The thief adds an accomplice, deletes a document, and uses up the allowance and the reserve.
  const mallory = await team.device('mallory').open()
  await stolen.run(({ members }) => members.add({ userId: 'mallory' }, 'write'))
  const spy = await openCopy(mallory, board.url)
  await (await openCopy(thief, 'diary')).run((document) => document.delete())

  await expect(async () => {
    for (const name of ['junk', 'more junk', 'yet more junk', 'the last junk']) {
      const junk = await openCopy(thief, name)
      for (let count = 0; count < 250; count++) {
        await junk.run(({ members }) => members.invite('read'))
      }

      await junk.close()
    }
  }).rejects.toMatchObject({ code: 'quota' })

  const deleteAndUndelete = async () => {
    await (await openCopy(thief, 'junk')).run((document) => document.delete())
    await thief.run((waypost) => sdk.undeleteDocument(waypost, 'junk'))
  }
  await expect(async () => {
    for (let count = 0; count < 50; count++) {
      await deleteAndUndelete()
    }
  }).rejects.toMatchObject({ code: 'quota' })

  await removePhone()
  expect(await errorCode(stolen.run((document) => document.delete()))).toBe('not-allowed')
  await board.run(({ members }) => members.remove({ userId: 'mallory' }))
  await team.advance(SOON_MS)
  expect([hall.peers, spy.document.error?.code]).toEqual([[], 'removed'])

  const secret = () => team.secret('ada', 2)
  const { lost, unrotated } = await laptop.run((waypost) =>
    sdk.replaceIdentity(waypost, { secret }),
  )
  expect([lost, unrotated]).toEqual([[], []])

  const ada = await laptop.device.open({ version: 2 })
  expect(await listNames(ada)).toContain('board')
  await team.advance(SETTLE_MS)
  const deleted = await ada.run((waypost) => sdk.listDocuments(waypost, { deleted: true }))
  expect(deleted.map(({ name }) => name)).toContain('diary')
  await ada.run((waypost) => sdk.undeleteDocument(waypost, 'diary'))
  await (await openCopy(ada, 'diary')).expectText('private')

  await copy.append(' B')
  await (await openCopy(ada, 'board')).expectText('plan B')
  await bob.run((waypost) => waypost.channel('dm').send('Hi', { to: { userId: 'ada' } }))
  expect([stolen.text, spy.text]).toEqual(['plan', 'plan'])
})
