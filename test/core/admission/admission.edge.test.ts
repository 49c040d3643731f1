// Tests admission to rooms in workerd. A room admits a peer only with a valid pass that was issued
// to that peer for this network. Rooms also renew the passes of their members.

import { evictDurableObject } from 'cloudflare:test'
import { describe, expect, it } from 'vitest'
import { PASS_LIFETIME_MS } from '../../../protocol/core/admission/limits.ts'
import {
  CLOSE_CODE_BASE,
  FRAME,
  PASS_SUBPROTOCOL_PREFIX,
  REFUSAL,
  type RefusalCode,
} from '../../../protocol/core/wire/frame-registry.ts'
import type { JoinFrame } from '../../../protocol/core/wire/frames.ts'
import { TOKEN_COST, TOKENS_BURST } from '../../../protocol/rooms/server/limits.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import { deployedWith, roomObject } from '../../rooms/signaling-room/rooms.edge.ts'
import { createSubprotocols, passFor, readPass } from '../../support/clients/passes.ts'
import { newPeer, RoomSocket, refusedFor, upgrade } from '../../support/edge/socket.ts'
import { freezeClock } from '../../support/time/frozen-clock.ts'

const SECRETS = ['A', 'B', 'C'].map((letter) => letter.repeat(44)) as [string, string, string]

const joinOf = (peer = newPeer()): JoinFrame => ({
  kind: 'join',
  version: 1,
  peer,
  session: newPeer().slice(0, 16),
  hello: new Uint8Array(),
  metadata: new Uint8Array(),
})

async function enters(
  join: JoinFrame,
  offered: readonly string[],
  path = '/v1/rooms/gate',
): Promise<RoomSocket> {
  return RoomSocket.of(await upgrade(path, offered), join)
}

async function expectRefused(
  offered: readonly string[],
  code: RefusalCode,
  path?: string,
): Promise<void> {
  const closed = { code: CLOSE_CODE_BASE + REFUSAL[code], reason: code, wasClean: true }
  expect(await refusedFor(await enters(joinOf(), offered, path))).toEqual({ code, closed })
}

describe('admission to a room', () => {
  it('admits a peer with a valid pass at any position among the subprotocols', async () => {
    const join = joinOf()
    const [version = '', hello = '', pass = ''] = await createSubprotocols(join)
    await (await enters(join, [version, hello, pass])).welcomed()
    await (await enters(join, [pass, hello, version])).welcomed()
  })

  it('refuses the pass of another peer', async () => {
    await expectRefused(joinSubprotocols(joinOf(), await passFor(newPeer())), 'pass-foreign')
  })

  it('does not notify members when someone tries to join with another peer’s pass', async () => {
    const victim = await RoomSocket.join('victim')
    await victim.welcomed()
    const offered = joinSubprotocols(joinOf(victim.peer), await passFor(newPeer()))
    await expectRefused(offered, 'pass-foreign', '/v1/rooms/victim')
    await victim.settled()
    expect([victim.closed, victim.frames.map(({ kind }) => kind)]).toEqual([
      undefined,
      ['welcome', 'roster'],
    ])
  })

  it('refuses a pass for another network', async () => {
    const join = joinOf()
    await expectRefused(await createSubprotocols(join, { network: 'other' }), 'pass-foreign')
    await expectRefused(
      await createSubprotocols(join),
      'pass-foreign',
      '/v1/rooms/gate?network=other',
    )
    await (
      await enters(
        join,
        await createSubprotocols(join, { network: 'other' }),
        '/v1/rooms/gate?network=other',
      )
    ).welcomed()
  })

  it('refuses an expired pass', async () => {
    const join = joinOf()
    await expectRefused(
      await createSubprotocols(join, { expiresAtMs: Date.now() - 1 }),
      'pass-expired',
    )
    await (
      await enters(join, await createSubprotocols(join, { expiresAtMs: Date.now() + 60_000 }))
    ).welcomed()
  })

  it('refuses a pass that was tampered with, or issued with another secret', async () => {
    await expectRefused(await createSubprotocols(joinOf(), { secret: SECRETS[0] }), 'pass-forged')
    const join = joinOf()
    const pass = await passFor(join.peer)

    // Changes one character in each field in turn: version, subject, network, expiry and MAC.
    for (const [at, code] of [
      [0, 'pass-malformed'],
      [20, 'pass-forged'],
      [48, 'pass-foreign'],
      [61, 'pass-forged'],
      [83, 'pass-forged'],
    ] as const) {
      const altered = pass.slice(0, at) + (pass[at] === 'B' ? 'C' : 'B') + pass.slice(at + 1)
      await expectRefused(joinSubprotocols(join, altered), code)
    }
  })

  it('refuses a join without a pass, with two passes, or with a malformed pass', async () => {
    const join = joinOf()
    const [version = '', hello = '', pass = ''] = await createSubprotocols(join)
    await expectRefused([version, hello], 'pass-malformed')
    await expectRefused([version, hello, pass, pass], 'pass-malformed')
    const another = PASS_SUBPROTOCOL_PREFIX + (await passFor(newPeer()))
    await expectRefused([version, hello, another, pass], 'pass-malformed')
    await expectRefused([version, hello, pass, another], 'pass-malformed')
    const text = pass.slice(PASS_SUBPROTOCOL_PREFIX.length)
    for (const none of ['', 'A', 'A'.repeat(84), `${text}A`, text.slice(0, -1)]) {
      await expectRefused([version, hello, PASS_SUBPROTOCOL_PREFIX + none], 'pass-malformed')
    }
  })

  it('ignores a pass in the URL', async () => {
    const join = joinOf()
    const pass = await passFor(join.peer)
    const [version = '', hello = ''] = joinSubprotocols(join, pass)

    for (const name of ['pass', 'waypost.pass', 'token']) {
      await expectRefused([version, hello], 'pass-malformed', `/v1/rooms/gate?${name}=${pass}`)
    }

    const stranger = await passFor(newPeer())
    await (
      await enters(join, await createSubprotocols(join), `/v1/rooms/gate?pass=${stranger}`)
    ).welcomed()
  })
})

describe('rotation of PASS_SECRET', () => {
  const [first, second, third] = SECRETS

  it('a pass stays valid after one rotation of the secret, but not after two', async () => {
    const join = joinOf()
    const offered = await createSubprotocols(join, { secret: first })
    await deployedWith({ PASS_SECRET: first }, async () => (await enters(join, offered)).welcomed())
    await deployedWith({ PASS_SECRET: second, PASS_SECRET_PREVIOUS: first }, async () =>
      (await enters(join, offered)).welcomed(),
    )
    await deployedWith({ PASS_SECRET: third, PASS_SECRET_PREVIOUS: second }, () =>
      expectRefused(offered, 'pass-forged'),
    )

    // If a secret has leaked, the operator replaces it without keeping it as PASS_SECRET_PREVIOUS.
    await deployedWith({ PASS_SECRET: second }, () => expectRefused(offered, 'pass-forged'))
  })

  it.each([
    ['PASS_SECRET', 'short'],
    ['PASS_SECRET_PREVIOUS', 'short'],
  ])('refuses all joins as misconfigured when %s is "%s"', async (name, value) => {
    await deployedWith({ [name]: value }, async () => {
      const reason = expect.stringMatching(`^misconfigured ${name} `)
      expect(await refusedFor(await enters(joinOf(), await createSubprotocols(joinOf())))).toEqual({
        code: 'misconfigured',
        closed: { code: CLOSE_CODE_BASE + REFUSAL.misconfigured, reason, wasClean: true },
      })
    })
  })
})

describe('a renewed pass', () => {
  it('has the same subject and network as the old pass, and a full lifetime', async () => {
    const join = joinOf()
    const expiresAtMs = Date.now() + 60_000
    const path = '/v1/rooms/renewal?network=other'
    const options = { network: 'other', expiresAtMs }
    const member = await enters(join, await createSubprotocols(join, options), path)
    await member.welcomed()
    const began = Date.now()
    member.send({ kind: 'passWanted' })
    const { pass } = await member.next('pass')
    const says = readPass(pass)
    expect(says).toMatchObject({ subject: join.peer })
    expect(says?.expiresAtMs).toBeGreaterThan(began + PASS_LIFETIME_MS - 2_000)
    expect(says?.expiresAtMs).toBeLessThanOrEqual(Date.now() + PASS_LIFETIME_MS)
    await expectRefused(joinSubprotocols(join, pass), 'pass-foreign')
    await (await enters(join, joinSubprotocols(join, pass), path)).welcomed()
  })

  it('is issued even after the room was evicted from memory', async () => {
    const member = await RoomSocket.join('sleepy')
    await member.welcomed()
    await evictDurableObject(roomObject('sleepy'))
    member.send({ kind: 'passWanted' })
    const { pass } = await member.next('pass')
    expect(readPass(pass)?.subject).toEqual(member.peer)
    await (
      await enters(joinOf(member.peer), joinSubprotocols(joinOf(member.peer), pass))
    ).welcomed()
  })

  it('cannot be requested faster than the rate limit', async () => {
    freezeClock()
    const member = await RoomSocket.join('greedy')
    await member.welcomed()
    const most = Math.floor(TOKENS_BURST / (TOKEN_COST.message + TOKEN_COST.pass))
    for (let i = 0; i < 2 * most; i++) {
      member.send({ kind: 'passWanted' })
    }

    expect(await member.next('refusal')).toMatchObject({
      code: 'rate-limited',
      refusedType: FRAME.passWanted,
    })
    const given = member.frames.filter(({ kind }) => kind === 'pass').length
    expect(given).toBeLessThanOrEqual(most)
  })
})
