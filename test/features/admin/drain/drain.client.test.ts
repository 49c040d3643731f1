// Tests `waypost drain` with real clients. Most of the time is spent waiting for the drain's notice
// period to end. long-runs.ts repeats this test with many clients, and also tests `--undo`.
import { expect, it, onTestFinished, vi } from 'vitest'
import { drain } from '../../../../cli/drain.ts'
import { Crowd } from '../../../core/failover/crowd.ts'
import { newRoom, openClient } from '../../../support/clients/clients.ts'
import { freePort } from '../../../support/servers/local-edge.ts'

const ADMIN_TOKEN = 'an-administrator-of-no-deployment-0123456789'

it('during a drain, clients switch edges together without losing messages, and a client with no other working edge stays', async () => {
  const crowd = await Crowd.start(4, { ADMIN_TOKEN })
  const { first, second } = crowd
  onTestFinished(async () => {
    vi.unstubAllEnvs()
    await Promise.all([first.stop(), second.stop()])
  })
  vi.stubEnv('ADMIN_TOKEN', 'wrong')
  await expect(drain(first.url, false)).rejects.toThrow('this is not the ADMIN_TOKEN')
  vi.stubEnv('ADMIN_TOKEN', ADMIN_TOKEN)
  const stuck = await openClient([first.url, `http://127.0.0.1:${await freePort()}`])
  await stuck.room(newRoom()).ready
  crowd.talk()
  const [{ firstMs, lastMs }] = await Promise.all([
    crowd.timeToUse(second),
    drain(first.url, false),
  ])
  expect(lastMs - firstMs).toBeLessThan(5_000)

  const newcomer = await openClient([first.url, second.url])
  await expect.poll(() => newcomer.status().edge, { timeout: 10_000 }).toBe(`${second.url}/`)
  expect(stuck.status()).toMatchObject({ edge: `${first.url}/`, online: true })
  expect((await crowd.finish()).faults).toEqual([])
})
