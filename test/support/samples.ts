// Reads the code samples that tests run, and checks what they print. A sample states its output
// in a comment at the end of the line, as in `console.log(1 + 2) // => 3`. In such a comment, `…`
// stands for text that varies, such as an id.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect } from 'vitest'
import { root } from '../../scripts/paths.ts'

/** Returns a code block of a page, counting from the given heading or from the top. */
function readBlock(page: string, heading?: string, index = 0): string {
  const text = readFileSync(join(root, page), 'utf8')
  const section = heading === undefined ? text : text.split(`## ${heading}\n`)[1]

  const code = [...(section ?? '').matchAll(/^```[jt]s\n([\s\S]*?)^```$/gm)][index]?.[1]
  if (code === undefined) {
    throw new Error(`${page} has no sample under '${heading}'`)
  }

  return code
}

/** The samples that tests run. No other sample may state an output, because nothing checks it. */
export const SAMPLES = {
  readme: readBlock('README.md'),
  peerjs: readBlock('docs/coming-from/peerjs.md', 'Replace connections with a room'),
  trystero: readBlock('docs/coming-from/trystero.md', 'Replace actions with channels'),
  partykit: readBlock('docs/coming-from/partykit.md', 'Replace broadcasts with a channel'),
  request: readBlock('docs/guides/messages.md', 'Ask for an answer'),
  files: readBlock('docs/guides/files.md', 'Send a file'),
  download: readBlock('docs/guides/files.md', 'Click to download'),
  game: readBlock('docs/guides/games.md', 'Let one peer decide'),
  backup: readBlock('docs/guides/identities.md', 'Back up and restore an identity'),
  mail: readBlock('docs/guides/mail.md', 'Send a message'),
  customersServer: readBlock('docs/guides/customers.md', 'Name the network at login'),
  customersPage: readBlock('docs/guides/customers.md', 'Name the network at login', 1),
  dht: readBlock('docs/guides/dht.md', 'Publish content under a name'),
  balancerWorker: readBlock('docs/guides/dht.md', 'Spread requests over peers'),
  balancerCaller: readBlock('docs/guides/dht.md', 'Spread requests over peers', 1),
}

export function getStatedOutput(code: string): string[] {
  return [...code.matchAll(/\/\/ => (.+)$/gm)].map(([, output = '']) => output)
}

/** Returns the lines of a sample that print something without stating what. */
export function findUnstatedOutput(code: string): string[] {
  const lines = code.split('\n')
  return lines.filter((line) => line.includes('console.log') && getStatedOutput(line).length === 0)
}

function toPattern(output: string): RegExp {
  const escaped = output.replaceAll(/[\\^$.*+?()[\]{}|]/g, '\\$&')
  return new RegExp(`^${escaped.replaceAll('…', '.+')}$`)
}

/**
 * Waits until every output that the sample states has been printed.
 *
 * @param logs The growing lists of lines that the peers which run the sample have printed.
 */
export async function expectStatedOutput(code: string, ...logs: string[][]): Promise<void> {
  const expected = getStatedOutput(code).map((output) => expect.stringMatching(toPattern(output)))
  await expect.poll(() => logs.flat()).toEqual(expect.arrayContaining(expected))
}
