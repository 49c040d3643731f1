// Tests what the option `mesh` gains and costs, with whole clients in simulated browsers.

import { expect, it } from 'vitest'
import type { TopicOptions } from '../../../client/features/topics/index.ts'
import { createdPeerConnections, openPeerConnections } from '../../sim/clients/platform/webrtc.ts'
import { MINUTE, SECOND, startTeam, type Tab, type Team } from '../../sim/clients/team.ts'
import type { Report } from '../../support/clients/report.ts'

async function subscribe(team: Team, userId: string, options?: TopicOptions<string>) {
  const tab = await team
    .device(userId)
    .open({ relayOnly: false, features: [], identity: undefined })
  const topic = await tab.run((waypost) => team.sdk.openTopic(waypost, 'news', options).ready)
  const received: string[] = []
  await tab.run(() => topic.on('message', (text, { via }) => received.push(`${text} ${via}`)))

  return { tab, topic, received }
}

it('connects a page to other subscribers only if it asks for the mesh', async () => {
  const team = await startTeam()
  const ada = await subscribe(team, 'ada', { mesh: true })
  const bob = await subscribe(team, 'bob', { mesh: true })
  const eve = await subscribe(team, 'eve')
  await team.advance(10 * SECOND)

  bob.tab.device.goOffline()
  eve.tab.device.goOffline()
  await ada.tab.run(() => ada.topic.send('hello', { confirmations: 1 }))
  await team.advance(5 * SECOND)
  expect([bob.received, eve.received]).toEqual([['hello direct'], []])

  eve.tab.device.goOnline()
  await team.until(() => eve.received.length > 0)
  expect(eve.received).toEqual(['hello relay'])
  expect(createdPeerConnections(eve.tab.page)).toBe(0)
})

it('refuses the options that need a mesh, and a handle that disagrees about it', async () => {
  const team = await startTeam()
  const { tab, topic } = await subscribe(team, 'ada')
  const open = (name: string, options: TopicOptions<string>) =>
    tab.run((waypost) => team.sdk.openTopic(waypost, name, options))

  await expect(tab.run(() => topic.send('hi', { confirmations: 1 }))).rejects.toThrow('mesh: true')
  await expect(open('other', { gossip: { wantMs: 100 } })).rejects.toThrow('mesh: true')
  await expect(open('other', { mesh: 'on' as never })).rejects.toThrow('mesh must be a boolean')
  await expect(open('news', { mesh: true })).rejects.toThrow('another `mesh`')
})

it('settles at no more than eight connections for each subscriber, and then opens none', async () => {
  const team = await startTeam()
  const tabs: Tab[] = []
  for (let count = 0; count < 14; count++) {
    tabs.push((await subscribe(team, `user${count}`, { mesh: true })).tab)
    await team.advance(SECOND / 2)
  }

  const pages = tabs.map(({ page }) => page)
  await team.advance(3 * MINUTE)
  const created = pages.map(createdPeerConnections)
  await team.advance(MINUTE)
  expect(pages.map(createdPeerConnections)).toEqual(created)

  for (const tab of tabs) {
    const { links } = await tab.run((waypost) => waypost.status().report as Report)
    expect(links.map(({ via }) => via)).toEqual(openPeerConnections(tab.page).map(() => 'direct'))
    expect(links.length).toBeGreaterThanOrEqual(4)
    expect(links.length).toBeLessThanOrEqual(8)
  }
})

async function subscribeMany(team: Team, kind: 'phone' | 'desktop', count: number) {
  const subscribers: Awaited<ReturnType<typeof subscribe>>[] = []
  while (subscribers.length < count) {
    const userId = `${kind}${subscribers.length}`
    team.device(userId).userAgent = kind === 'phone' ? 'Android Mobile' : 'X11'
    subscribers.push(await subscribe(team, userId, { mesh: true }))
    await team.advance(SECOND / 2)
  }

  return subscribers
}

it.each([
  { phones: 12, desktops: 0 },
  { phones: 14, desktops: 1 },
])('reaches $phones phones and $desktops desktops without the edge', async (counts) => {
  const team = await startTeam()
  const phones = await subscribeMany(team, 'phone', counts.phones)
  const desktops = await subscribeMany(team, 'desktop', counts.desktops)
  const sender = phones[0]!
  const others = [...phones.slice(1), ...desktops]
  await team.advance(3 * MINUTE)

  // On a closed edge, only a tab that has published before can do so during an outage.
  await sender.tab.run(() => sender.topic.send('before'))
  for (const { tab } of [sender, ...others]) {
    tab.device.goOffline()
  }

  await team.advance(2 * SECOND)
  sender.tab.start(() => sender.topic.send('during', { timeoutMs: MINUTE }))
  await team.advance(10 * SECOND)
  expect(others.filter(({ received }) => !received.includes('during direct')).length).toBe(0)
})

it('has phones forward only while the topic is large and its desktops are too few', async () => {
  const team = await startTeam()
  const phones = await subscribeMany(team, 'phone', 9)
  const countForwardingPhones = async () => {
    await team.advance(3 * MINUTE)

    let count = 0
    for (const { tab } of phones) {
      const { connections } = await tab.run((waypost) => waypost.status().report as Report)
      expect(connections?.overlays[0]?.neighbours).toBeGreaterThan(0)
      count += Number(connections?.overlays[0]?.isRelayPeer)
    }

    return count
  }

  expect(await countForwardingPhones()).toBe(0)

  await subscribe(team, 'ada', { mesh: true })
  expect(await countForwardingPhones()).toBe(9)

  await subscribeMany(team, 'desktop', 5)
  expect(await countForwardingPhones()).toBe(0)
})
