// A source of peers that are registered on an Ethereum-compatible blockchain. It reads them through
// any JSON-RPC node.

import type { PeerSource } from '../../features/node/index.ts'

const WORD_BYTES = 32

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

      // The Ethereum ABI encodes a string as a word with an offset, a word with the length, and
      // then the text.
      const bytes = Buffer.from(result?.replace(/^0x/i, '') ?? '', 'hex')
      const textStart = 2 * WORD_BYTES
      if (bytes.length < textStart) {
        throw new Error(`the contract at ${contract} did not return a string`)
      }

      // The length fits into the last four bytes of its word.
      const length = bytes.readUInt32BE(textStart - 4)
      const text = bytes.toString('utf8', textStart, textStart + length)
      return text.match(/\S+/g) ?? []
    },
  }
}
