// Tests which path live edits and cursors take, and how long a typist's edits wait for the log.

import { describe, expect, it } from 'vitest'
import type { DocumentCopy } from '../../../sim/clients/document-copy.ts'
import { openCopy } from '../../../sim/clients/document-copy.ts'
import { FakeRequest } from '../../../sim/clients/platform/http.ts'
import { openPeerConnections } from '../../../sim/clients/platform/webrtc.ts'
import { HOUR, MINUTE, SECOND, type TabOptions } from '../../../sim/clients/team.ts'
import { HostileClient } from '../hostile-client.ts'
import { updateOf } from '../hostile-updates.ts'
import { frameKind, insert, startScene } from '../scene.ts'

const ADMIN_TOKEN = 'an admin token that is long enough for the edge'
const KEYS_PER_PHRASE = 10

/** Ada and Bob may write, and have a direct link. `sent` lists their frames to the log. */
async function startPair(bobsOptions?: TabOptions) {
  const { scene, team, log, ada } = await startScene({ hasLinks: true, vars: { ADMIN_TOKEN } })
  const bob = await openCopy(await scene.openTab('bob', bobsOptions), await scene.invite('write'))
  const invitation = await scene.invite('write')
  await team.advance(10 * SECOND)

  const sent: unknown[] = []
  for (const copy of [ada, bob]) {
    scene.wire(copy).toEdge = (frame, pass) => {
      sent.push(frameKind(frame))
      pass(frame)
    }
  }

  /** Takes four seconds. Each key also moves the cursor. */
  const typePhrase = async (...typists: DocumentCopy[]) => {
    for (let key = 0; key < KEYS_PER_PHRASE; key++) {
      for (const typist of typists) {
        await insert(typist, 'x')
        await typist.run((document) => document.updatePresence({ cursor: typist.text.length }))
      }

      await team.advance(400)
    }
  }

  return { scene, team, log, ada, bob, invitation, sent, typePhrase }
}

describe('direct links', () => {
  it('carry edits and cursors, and an idle pair sends the edge nothing', async () => {
    const { team, ada, bob, sent, typePhrase } = await startPair()

    await typePhrase(bob)
    expect(ada.text).toBe(bob.text)
    expect(ada.document.peers).toMatchObject([
      { userId: 'bob', via: 'direct', presence: { cursor: KEYS_PER_PHRASE } },
    ])

    await team.advance(2 * MINUTE)
    expect(sent).toEqual(['append', 'append'])

    bob.tab.page.suspend()
    await team.until(() => ada.document.peers.length === 0, 53 * SECOND)
  })

  it('are not used while somebody lacks one', async () => {
    const { scene, team, bob, invitation, sent, typePhrase } = await startPair()
    const carol = await openCopy(await scene.openTab('carol', { relayOnly: true }), invitation)

    await typePhrase(bob)
    expect(carol.text).toBe(bob.text)

    await carol.close()
    await team.advance(SECOND)
    sent.length = 0
    await typePhrase(bob)
    expect(sent).toEqual([])
  })

  it('lose no edit or cursor when they fail', async () => {
    const { ada, bob, typePhrase } = await startPair()
    await typePhrase(bob)

    for (const connection of openPeerConnections(bob.tab.page)) {
      connection.cutForGood()
    }

    await typePhrase(bob)
    expect(ada.text).toBe(bob.text)
    expect(ada.document.peers[0]?.presence).toEqual({ cursor: 2 * KEYS_PER_PHRASE })
  })

  it.each(['writer', 'reader', 'demoted writer', 'removed writer', 'read-only token'])(
    'bring the edits of a modified client only if it may write: %s',
    async (who) => {
      const { scene, team, ada } = await startScene({ hasLinks: true })
      const access = { readOnly: who === 'read-only token' ? [scene.id] : [] }
      const role = who === 'reader' ? 'read' : 'write'
      const eve = await HostileClient.admit(scene, 'eve', role, { access })
      await eve.linkTo(ada)

      if (who === 'demoted writer') {
        await scene.changeRole(eve, 'read')
      } else if (who === 'removed writer') {
        await scene.remove(eve)
      }

      const update = updateOf(1, (doc) => doc.getText().insert(0, 'E'))
      const other = updateOf(2, (doc) => doc.getText().insert(0, 'E'))
      await eve.tellSealed(ada, 'edit', await eve.keys.sealLive(update, true))
      await eve.tellSealed(ada, 'update', await eve.keys.seal('peer', other))
      await team.advance(SECOND)

      expect(ada.text).toBe(who === 'writer' ? 'EE' : '')
    },
  )

  it('bring nothing from a removed device, even before its sockets close', async () => {
    const { team, ada, bob } = await startPair()
    const phone = await team.device('bob', 'phone').open()
    await bob.tab.run((waypost) => team.sdk.listDevices(waypost))

    // The device does not find out by renewing its lease.
    bob.tab.page.intercept = () => new Promise(() => {})
    await phone.run(async (waypost) => {
      const devices = await team.sdk.listDevices(waypost)
      await team.sdk.removeDevice(waypost, devices.find(({ isCurrent }) => !isCurrent)?.id ?? '')
    })
    await team.advance(200)

    await insert(bob, 'stolen')
    await team.advance(MINUTE)
    expect([ada.text, ada.document.peers]).toEqual(['', []])
  })

  it('do not keep a banned member in an idle document', async () => {
    const { team, ada, bob } = await startPair()
    const ban = new FakeRequest('https://edge.test/network/blacklist', {
      method: 'POST',
      headers: { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' },
      body: JSON.stringify({
        network: 'default',
        id: bob.tab.waypost.id,
        reason: 'admin',
        untilMs: team.world.nowMs + HOUR,
      }),
    })

    team.edge.realm.after(0, () => void team.edge.answer(ban))
    await team.until(() => ada.document.peers.length === 0, 4 * MINUTE)
  })
})

it('a relayed pair sweeps only when one of them could be silent', async () => {
  const { team, ada, bob, sent } = await startPair({ relayOnly: true })

  await team.advance(3 * MINUTE)
  expect(sent.length).toBeLessThanOrEqual(9)

  bob.tab.page.suspend()
  await team.until(() => ada.document.peers.length === 0, 46 * SECOND)
})

describe("a typist's edits", () => {
  it.each([1, 2])('share an entry for up to 30 s, with %i typing and pausing', async (count) => {
    const { scene, team, ada, bob, typePhrase } = await startPair()
    const storedAtMs: number[] = []
    scene.wire(ada).toClient = (frame, pass) => {
      if (frameKind(frame) === 'page') {
        storedAtMs.push(team.world.nowMs)
      }

      pass(frame)
    }

    for (const pauseSeconds of [2, 4, 1, 3, 4, 3, 4, 1, 4, 2, 3, 4, 4, 2]) {
      await typePhrase(...[bob, ada].slice(0, count))
      await team.advance(pauseSeconds * SECOND)
    }

    // Each typist's first key is a lone edit.
    const gapsMs = storedAtMs.slice(count).map((atMs, at) => atMs - storedAtMs[at + count - 1]!)
    expect(gapsMs.length).toBeGreaterThan(2)
    expect(Math.min(...gapsMs)).toBeGreaterThan(20 * SECOND)
    expect(Math.max(...gapsMs)).toBeLessThan(30 * SECOND)
  })

  it('are saved five seconds after the last key', async () => {
    const { team, bob, typePhrase } = await startPair()
    await typePhrase(bob)
    await typePhrase(bob)

    await team.until(() => bob.document.saved === 'edge', 5 * SECOND)
  })

  it('do not keep a newcomer waiting if the typist is frozen', async () => {
    const { scene, team, bob, invitation } = await startPair()
    const tab = await scene.openTab('carol')
    bob.tab.page.suspend()

    const startedAtMs = team.world.nowMs
    await openCopy(tab, invitation)
    expect(team.world.nowMs - startedAtMs).toBeLessThan(3 * SECOND)
  })

  it('do not delay lone edits, a large edit, sync() or close()', async () => {
    const { team, log, ada, bob, typePhrase } = await startPair()
    const expectSaved = ({ document }: DocumentCopy) =>
      team.until(() => document.saved === 'edge', SECOND)

    for (let count = 0; count < 6; count++) {
      await insert(bob, 'lone')
      await expectSaved(bob)
      await team.advance(6 * SECOND)
    }

    for (const save of [
      () => insert(ada, "depends on Bob's edits"),
      () => insert(bob, 'x'.repeat(20_000)),
      () => bob.run((document) => document.sync({ timeoutMs: SECOND })),
      () => bob.close(),
    ]) {
      await typePhrase(bob)
      await typePhrase(bob)
      const { seq } = log.head
      expect(bob.document.saved).toBe('device')

      await save()
      await expectSaved(bob)
      await expectSaved(ada)
      expect(log.head.seq).toBe(seq + 1)
    }
  })

  it.each(['has no storage', 'has a full disk'])(
    'are appended every five seconds if the device %s',
    async (fault) => {
      const hasStorage = fault !== 'has no storage'
      const { log, bob, typePhrase } = await startPair(hasStorage ? {} : { identity: undefined })
      bob.tab.device.disk.isFull = true

      for (let count = 0; count < 3; count++) {
        await typePhrase(bob)
      }

      expect(log.head.seq).toBe(3)
    },
  )

  it('reach a newcomer at once, and the log soon, if the typist crashes', async () => {
    const { scene, team, log, bob, invitation, typePhrase } = await startPair()
    const tab = await scene.openTab('carol', { relayOnly: true })
    await typePhrase(bob)
    await typePhrase(bob)
    bob.tab.crash()

    const textAtReady = await tab.run(async (waypost) => {
      const { doc } = await team.sdk.openPrivateDocument(waypost, invitation).ready
      return doc.getText().toString()
    })
    expect(textAtReady).toBe(bob.text)
    expect(log.head.seq).toBe(1)

    await team.until(() => log.head.seq > 1, 17 * SECOND)
  })
})
