// Tests that a download checks each block against its hash, with whole clients in the simulator.

import { expect, it } from 'vitest'
import { concat } from '../../../protocol/core/base/formats/bytes.ts'
import type { PeerId } from '../../../protocol/core/identity/peer-id.ts'
import { encodeBlockHead } from '../../../protocol/dht/block-exchange/frames.ts'
import { SHA2_256 } from '../../../protocol/dht/types.ts'
import { startTeam } from '../../sim/clients/team.ts'
import { reportOf } from '../../support/clients/report.ts'

const BLOCK = Uint8Array.of(1, 2, 3)

it('accepts a block only if it has the hash that was requested', async () => {
  const team = await startTeam()
  const { BlockFetcher, getFeatureHost } = team.sdk
  const reader = await team.device('ada').open()
  const provider = await team.device('eve').open()

  // The provider sends the same block, whichever one is requested.
  await provider.run((waypost) => {
    getFeatureHost(waypost, 'dht').peers.onStream(({ writable }) => {
      void writable.getWriter().write(concat([encodeBlockHead(BLOCK.length), BLOCK]))
    })

    return waypost.room('lobby').ready
  })

  const room = await reader.run((waypost) => waypost.room('lobby').ready)
  await team.until(() => room.peers.length === 1)

  const fetchByHashOf = (content: Uint8Array) =>
    reader.run(async (waypost) => {
      const host = getFeatureHost(waypost, 'dht')
      const options = { host, findMoreProviders: async () => [], onProgress() {} }
      const fetcher = new BlockFetcher(options, [provider.waypost.id as PeerId])

      const digest = await host.suite.hash.sha256(content)
      return fetcher.fetchBlock({ code: SHA2_256, digest })
    })

  expect([...(await fetchByHashOf(BLOCK))]).toEqual([...BLOCK])

  const otherBlock = Uint8Array.of(1, 2, 4)
  await expect(fetchByHashOf(otherBlock)).rejects.toMatchObject({ code: 'peer-unreachable' })
  expect(await reader.run((waypost) => reportOf(waypost).drops)).toMatchObject({ 'wrong-key': 1 })
})
