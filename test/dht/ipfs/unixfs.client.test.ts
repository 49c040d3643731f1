// Tests that content gets the same UnixFS blocks and CIDs as with the importer of IPFS.

import { importBytes } from 'ipfs-unixfs-importer'
import { fixedSize } from 'ipfs-unixfs-importer/chunker'
import { balanced } from 'ipfs-unixfs-importer/layout'
import type { CID } from 'multiformats/cid'
import { expect, it } from 'vitest'
import { BLOCK_CHUNK_BYTES, buildFileTree, NODE_LINKS } from '../../../client/dht/content/unixfs.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { nativeHash } from '../../../protocol/core/crypto/webcrypto.ts'
import { CONTENT_LENGTHS, noise } from '../content/random-content.ts'

const hash = nativeHash(crypto.subtle as unknown as Subtle)

async function importWithIpfs(bytes: Uint8Array): Promise<{ root: string; blocks: Set<string> }> {
  const blocks = new Set<string>()
  const blockstore = {
    put: async (cid: CID) => {
      blocks.add(cid.toString())
      return cid
    },
  }

  const { cid } = await importBytes(bytes, blockstore as never, {
    cidVersion: 1,
    rawLeaves: true,
    reduceSingleLeafToSelf: true,
    chunker: fixedSize({ chunkSize: BLOCK_CHUNK_BYTES }),
    layout: balanced({ maxChildrenPerNode: NODE_LINKS }),
  })

  return { root: cid.toString(), blocks }
}

it.each(CONTENT_LENGTHS)('gives %s the same CID and blocks as IPFS tools', async (_, length) => {
  const bytes = noise(length)
  const ours = await buildFileTree(hash, bytes, () => {}, new AbortController().signal)
  const theirs = await importWithIpfs(bytes)

  expect(ours.root.cid.toString()).toBe(theirs.root)
  expect(new Set(ours.blocks.map(({ address }) => address.cid.toString()))).toEqual(theirs.blocks)
})
