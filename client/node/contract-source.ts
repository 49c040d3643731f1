// A source of peers that are registered on an Ethereum-compatible blockchain. It reads them through
// any JSON-RPC node.

import type { PeerSource } from './api.ts'

/**
 * Returns a source for `findPeers()` that calls a contract's view function. The function takes no
 * arguments and returns one string of addresses, separated by white space. `selector` is the
 * function's four-byte selector in hexadecimal.
 *
 * @example
 * const source = contractSource('https://rpc.example', process.env.CONTRACT, process.env.SELECTOR)
 * findPeers(waypost, 'game-servers', { sources: [source] })
 */
export function contractSource(rpcUrl: string, contract: string, selector: string): PeerSource {
  const params = [{ to: contract, data: selector }, 'latest']
  const body = JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'eth_call', params })
  const headers = { 'Content-Type': 'application/json' }

  return {
    name: 'contract',
    async find({ signal }) {
      const response = await fetch(rpcUrl, { method: 'POST', headers, body, signal })
      if (!response.ok) {
        throw new Error(`the JSON-RPC node answered with status ${response.status}`)
      }

      const { result, error } = (await response.json()) as {
        result?: string
        error?: { message: string }
      }
      if (error) {
        throw new Error(`the call to ${contract} failed: ${error.message}`)
      }

      // The Ethereum ABI encodes a string as a 32-byte offset, a 32-byte length, and then the text.
      const bytes = Buffer.from(result?.slice(2) ?? '', 'hex')
      if (bytes.length < 64) {
        throw new Error(`the contract at ${contract} did not return a string`)
      }

      return bytes.toString('utf8', 64, 64 + bytes.readUInt32BE(60)).match(/\S+/g) ?? []
    },
  }
}
