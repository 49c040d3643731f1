// Whatever generates a page must pass it through dprint, or lint will reject the page.

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { root } from './paths.ts'

const DPRINT = join(root, 'node_modules', 'dprint', 'bin.cjs')

export function formatMarkdown(text: string): string {
  const args = [DPRINT, 'fmt', '--stdin', 'md']
  return execFileSync(process.execPath, args, { cwd: root, input: text, encoding: 'utf8' })
}
