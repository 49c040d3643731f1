// An emulated home network, used to test port mapping against miniupnpd, and peer discovery without
// internet access.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { LEASE_SECONDS } from '../../../protocol/features/node/limits.ts'
import { edge, type Lab, missing, natlab, within } from '../../nat/lab.ts'
import { findProgram } from '../../support/platforms/programs.ts'
import { startAgent } from './agent.ts'

type Print = (line: string) => void

/** Without a mapped port, there is no direct path between these two NATs. */
export const HOME_NATS = ['home=port-restricted', 'far=symmetric']

const PORT = 4_000

const ROUTER_TABLE = `table inet router {
  chain allowed { }
  chain in { }
  chain out { }
  chain blocked { type filter hook input priority -5; }
  chain forward { type filter hook forward priority -5; jump allowed; }
  chain pre { type nat hook prerouting priority -100; jump in; }
  chain post { type nat hook postrouting priority 99; jump out; }
}`
// miniupnpd refuses the reserved addresses of the emulated network, so it is given a different one.
// Nothing is sent to that address.
const ROUTER_CONFIG = `ext_ifname=wan
ext_ip=128.66.0.1
listening_ip=lan
enable_natpmp=yes
enable_upnp=yes
secure_mode=yes
upnp_table_name=router
upnp_nat_table_name=router
upnp_forward_chain=allowed
upnp_nat_chain=in
upnp_nat_postrouting_chain=out
allow 1024-65535 192.168.0.0/16 1024-65535
`
/**
 * For each protocol, a firewall rule that makes the router ignore the protocols that the client
 * would try first.
 */
const PROTOCOLS = {
  pcp: undefined,
  'nat-pmp': 'udp dport 5351 @th,64,8 2 drop',
  upnp: 'udp dport 5351 drop',
}

const nft = (command: string) => natlab('exec', 'home-gw', 'nft', command)

export const missingAtHome = () =>
  findProgram('miniupnpd') === undefined
    ? 'the router needs miniupnpd, which `npm run install:platforms` fetches'
    : missing()

export async function homeNetwork(lab: Lab, print: Print): Promise<string[]> {
  return [...(await mapping(print)), ...(await offline(lab, print))]
}

async function mapping(print: Print): Promise<string[]> {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'waypost-router-'))
  writeFileSync(join(folder.path, 'config'), ROUTER_CONFIG)
  await nft(ROUTER_TABLE)

  const [command = '', ...words] = [
    ...within('home-gw'),
    findProgram('miniupnpd')!,
    '-d',
    '-f',
    'config',
    '-P',
    'pid',
  ]

  using router = spawn(command, words, { cwd: folder.path, stdio: ['ignore', 'ignore', 'pipe'] })
  await once(router.stderr, 'data')
  router.stderr.resume()

  using far = startAgent(within('far'))
  const isMapped = async () => (await nft('list chain inet router in')).includes(`${PORT}`)
  const faults: string[] = []

  for (const [protocol, rule] of [['none'], ...Object.entries(PROTOCOLS)]) {
    if (rule !== undefined) {
      await nft(`add rule inet router blocked ${rule}`)
    }

    using home = startAgent(within('home'))
    await home('installClock')

    const portMapping = protocol !== 'none'
    const id = await home('connect', edge, { port: PORT, portMapping })

    if (portMapping) {
      await home('mapping', 0)
    }

    // Move the clock forward to fire the renewal timer. Then move it back, because the edge would
    // reject requests with the wrong date.
    await home('jump', LEASE_SECONDS * 500)
    const lease = portMapping ? await home('mapping', 1) : undefined
    await home('jump', -LEASE_SECONDS * 500)
    await home('join', `mapping ${protocol}`)
    await far('connect', edge)
    await far('say', id, `mapping ${protocol}`)

    const transport = await far('transport', portMapping ? 14_000 : 5_000)
    const during = await isMapped()
    await Promise.all([home('close'), far('close')])

    const after = await isMapped()
    print(
      `${protocol}: ${transport}; rule during ${during}, after ${after}; ${JSON.stringify(lease)}`,
    )

    const isRenewed =
      lease?.state === 'mapped' && lease.protocol === protocol && lease.renewals === 1
    if (
      portMapping ? !isRenewed || transport !== 'tcp' || !during || after : transport !== 'relay'
    ) {
      faults.push(`mapping by ${protocol} did not work as expected`)
    }
  }

  return faults
}

async function offline(lab: Lab, print: Print): Promise<string[]> {
  await natlab('client', 'laptop', 'home')
  lab.killEdge()
  await natlab('cut', 'home')

  const faults: string[] = []
  for (const state of ['the internet cut', 'no default route']) {
    if (state === 'no default route') {
      for (const name of ['home', 'laptop']) {
        await natlab('exec', name, 'ip', 'route', 'del', 'default')
      }
    }

    using one = startAgent(within('home'))
    using other = startAgent(within('laptop'))
    const ids = await Promise.all([one('connect', edge), other('connect', edge)])
    const waiting = one('find', state)
    await sleep(1_500)

    const startMs = Date.now()
    const found = await Promise.all([other('find', state), waiting])
    if (found.join() !== ids.join()) {
      return [`with ${state}, the peers did not find each other`]
    }

    await other('say', ids[0])
    const talkMs = Date.now() - startMs
    const transport = await other('transport', 14_000)
    print(`${state}: talk after ${talkMs} ms, ${transport} after ${Date.now() - startMs} ms`)

    if (transport !== 'tcp') {
      faults.push(`with ${state}, the link was not direct`)
    }
  }

  return faults
}
