// Tests how Node peers detect their NAT, and how many ports another peer can make them check. The
// STUN servers on loopback imitate each type of NAT. port-prediction.ts connects peers through real
// ones.

import { PeerConnection } from 'node-datachannel'
import { expect, it, onTestFinished, vi } from 'vitest'
import { observeNat } from '../../../client/core/webrtc/node-stun.ts'
import { interfaceHosts } from '../../../client/features/node/local-addresses.ts'
import { RtcConnection } from '../../../client/features/node/rtc-connection.ts'
import { nodeStatus } from '../../../client/node.ts'
import { connectInNode } from '../../support/clients/node-client.ts'
import { type Mapping, StunServer } from '../../support/network/stun-server.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { areDirect, openNode } from './peers.ts'

const at = (port: number): Mapping => ({ address: '198.51.100.1', port })
const OWN: Mapping = { address: interfaceHosts()[0] ?? '', port: 4_000 }
/**
 * A device with a public IPv6 address may be reachable whatever its IPv4 NAT does, so the NAT is
 * then reported as unknown.
 */
const unlessIpv6 = (nat: string) =>
  interfaceHosts().some((host) => /^[23]\w{3}:/.test(host)) ? 'unknown' : nat

async function stunUrlsFor(mappings: readonly (Mapping | 'silent')[]): Promise<string[]> {
  const servers = await Promise.all(mappings.map((mapping) => StunServer.start(mapping)))
  for (const server of servers) {
    onTestFinished(() => server.stop())
  }

  return servers.map(({ url }) => url)
}

it.each([
  ['cone', [at(4_000), at(4_000)]],
  [unlessIpv6('symmetric'), [at(4_000), at(5_000)]],
  ['open', [OWN, OWN]],
  ['unknown', [at(4_000), 'silent']],
  [unlessIpv6('udp-blocked'), ['silent', 'silent']],
  ['unknown', []],
] as const)('reports %s if the STUN servers answer %j', async (nat, mappings) => {
  const timeoutMs = mappings.some((mapping) => mapping === 'silent') ? 2_000 : undefined
  expect(await observeNat(await stunUrlsFor(mappings), timeoutMs)).toMatchObject({ nat })
})

it('does not take one server that is listed twice as evidence of a cone NAT', async () => {
  const urls = await stunUrlsFor([at(4_000)])
  expect(await observeNat([...urls, ...urls])).toMatchObject({ nat: 'unknown' })
})

it('says why a server could not be asked', async () => {
  const { nat, lookupErrors } = await observeNat(['nonsense'])
  expect(nat).toBe('unknown')
  expect(lookupErrors).toEqual([new TypeError('nonsense is not a STUN or TURN URL')])
})

it('shows the type of NAT and its step in the status, even if the edge names its STUN servers after the first attempt', async () => {
  const urls = await stunUrlsFor([at(4_000), at(4_002)])
  const edge = await LocalEdge.start({ vars: { ICE_SERVERS: JSON.stringify([{ urls }]) } })
  onTestFinished(() => edge.stop())
  const linked = Promise.withResolvers<void>()
  const { fetch } = globalThis
  const spy = vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
    if (String(url).includes('v1/bootstrap')) {
      await linked.promise
    }

    return fetch(url, init)
  })

  onTestFinished(() => spy.mockRestore())
  const alice = await connectInNode(edge.url, { webrtc: false })
  onTestFinished(() => alice.close())
  const bob = await openNode(edge.url)
  for (const waypost of [alice, bob]) {
    await waypost.room('lobby').ready
  }

  await areDirect('tcp', alice, bob)
  linked.resolve()
  await expect.poll(() => alice.status().nat).toBe(unlessIpv6('symmetric'))
  expect(nodeStatus(alice).portStep).toBe(2)
})

it('checks at most 16 ports of an address that a peer claims, however the peer spells it', () => {
  const checked: string[] = []

  // This connection only records the candidates, so that no packet is sent.
  function RecordingConnection(...args: ConstructorParameters<typeof PeerConnection>) {
    const value = (candidate: string) => checked.push(candidate)
    return Object.defineProperty(new PeerConnection(...args), 'addRemoteCandidate', { value })
  }

  const listener = { onCandidate() {}, onOpen() {}, onMessage() {}, onClose() {}, onError() {} }
  const attacker = new RtcConnection(PeerConnection, [], listener)
  const peer = new RtcConnection(
    RecordingConnection as unknown as typeof PeerConnection,
    [],
    listener,
  )

  onTestFinished(() => [attacker, peer].forEach((each) => void each.close()))
  peer.setRemoteDescription('offer', attacker.createLocalDescription('offer'))
  const candidate = (host: string, port: number) => `candidate:1 1 UDP 1 ${host} ${port} typ srflx`

  for (let port = 2_000; port < 2_100; port++) {
    for (const host of ['203.0.113.1', '::ffff:203.0.113.1', '::FFFF:cb00:7101']) {
      peer.addCandidate(candidate(host, port))
    }
  }

  expect(checked).toHaveLength(16)
  peer.addCandidate(candidate('203.0.113.2', 2_000))
  expect(checked).toHaveLength(17)
})
