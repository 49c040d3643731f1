// Tests that a failed object of the ledger makes only the writes of its own users wait.

import { describe, expect, it } from 'vitest'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { crash, insert, startScene, sync } from '../../features/documents/scene.ts'
import {
  errorCode,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../sim/clients/team.ts'

/** No advance covers a write of this size. */
const LONG_TEXT = 'x'.repeat(200_000)

const FAULTS = {
  hangs: () => new Promise<never>(() => {}),
  throws: () => Promise.reject(new Error('Durable Object is overloaded.')),
}

/** Breaks the object that gets the next draw. */
function breakNextLedger(team: Team, fault: () => Promise<never>) {
  const services = team.edge.env.SERVICE_OBJECTS as ServiceEnv['SERVICE_OBJECTS']
  const { getByName } = services
  const outage = { object: '', failedCalls: 0, isOver: false }

  services.getByName = (name) => ({
    run(method, args) {
      outage.object ||= method === 'draw' ? name : ''
      if (name !== outage.object || outage.isOver) {
        return getByName(name).run(method, args)
      }

      outage.failedCalls++
      return fault()
    },
  })

  return outage
}

describe.each(Object.entries(FAULTS))("while the object with Bob's account %s", (_, fault) => {
  it('others edit his document at full speed, everyone opens it, and his edit is saved later', async () => {
    const { scene, team, ada } = await startScene()
    const bob = await scene.admit('bob', 'write')
    const phone = team.device('bob', 'phone')
    await crash(await scene.open(phone))
    await team.advance(MINUTE)

    const outage = breakNextLedger(team, fault)
    await insert(bob, LONG_TEXT)
    bob.tab.start(() => errorCode(bob.document.sync()))
    await team.until(() => outage.failedCalls > 0)

    const startMs = team.world.nowMs
    await insert(ada, 'Ada')
    await sync(ada)
    expect(team.world.nowMs - startMs).toBeLessThan(2 * SECOND)

    expect((await scene.admit('carol', 'read')).text).toContain('Ada')
    expect((await scene.open(phone)).text).toContain('Ada')

    await team.advance(5 * MINUTE)
    expect(outage.failedCalls).toBeLessThan(100)

    outage.isOver = true
    await team.until(() => bob.document.saved === 'edge', 2 * MINUTE)
    await team.until(() => ada.text.length === LONG_TEXT.length + 3)
  })

  it('others mail his recipient at full speed, and his mail arrives later', async () => {
    const team = await startTeam()
    const open = (userId: string) => team.device(userId).open()
    const [ada, bob, carol] = [await open('ada'), await open('bob'), await open('carol')]
    const send = ({ waypost }: Tab, text: string) =>
      waypost.channel('mail').send(text, { to: { userId: 'carol' } })

    const received: unknown[] = []
    await carol.run((waypost) =>
      waypost.channel('mail').on('message', (text) => void received.push(text)),
    )
    await team.advance(10 * SECOND)
    await ada.run(() => send(ada, 'Hello'))
    await bob.run(() => send(bob, 'Hello'))
    await team.advance(MINUTE)

    const outage = breakNextLedger(team, fault)
    bob.start(() => errorCode(send(bob, LONG_TEXT)))
    await team.until(() => outage.failedCalls > 0)

    for (let round = 0; round < 30; round++) {
      await ada.run(() => send(ada, 'Still here'), 2 * SECOND)
      await team.advance(3 * SECOND)
    }

    expect(received).toHaveLength(32)
    outage.isOver = true
    await team.until(() => received.includes(LONG_TEXT))
  })
})
