// A source of peers that are registered on a blockchain. The contract has the function `peers() returns (string)`.

import type { PeerSource } from '../../client/node.ts'

export function contractSource(rpcUrl: string, contract: string, selector: string): PeerSource {
  return {
    name: 'contract',
    async find({ signal }) {
      const call = {
        jsonrpc: '2.0',
        id: 1,
        method: 'eth_call',
        params: [{ to: contract, data: selector }, 'latest'],
      }
      const headers = { 'Content-Type': 'application/json' }
      const response = await fetch(rpcUrl, { method: 'POST', headers, body: JSON.stringify(call), signal })
      const { result, error } = await response.json()
      if (error) throw new Error(error.message)
      // The Ethereum ABI encodes a string as a 32-byte offset, a 32-byte length, and then the text.
      const bytes = Buffer.from(result.slice(2), 'hex')
      return bytes.toString('utf8', 64, 64 + bytes.readUInt32BE(60)).match(/\S+/g) ?? []
    },
  }
}
