// Decides how each kind of file is wrapped. CONTRIBUTING.md lists the lines that may stay longer.

import { trackedFiles } from '../repository/repository-files.ts'
import { WIDTH } from './biome.ts'
import { wrapCssComments, wrapLineComments, wrapProVerifComments } from './comments.ts'
import { formatMarkdown } from './markdown.ts'
import { longCommentLines, wrapScriptComments } from './script.ts'

const SCRIPT = /\.[cm]?[jt]sx?$/
const HASH_COMMENTS = /(?:\.(?:toml|ya?ml|sh|nft|service|npmrc|gitignore)|Containerfile)$/
const SHELL_SHEBANG = /^#!.*sh\n/
const BINARY = /\.(?:png|gif|webp|br)$/

export const textFiles = () => trackedFiles().filter((path) => !BINARY.test(path))

/** Returns a file's text with its comments or its prose wrapped. */
export function wrapFile(path: string, text: string, width = WIDTH): string {
  if (SCRIPT.test(path)) {
    return wrapScriptComments(path, text, width)
  }

  if (path.endsWith('.md')) {
    return formatMarkdown(text, width)
  }

  if (path.endsWith('.css')) {
    return wrapCssComments(text, width)
  }

  if (/\.pvl?$/.test(path)) {
    return wrapProVerifComments(text, width)
  }

  if (/\.jsonc?$/.test(path)) {
    return wrapLineComments(text, '//', width)
  }

  if (HASH_COMMENTS.test(path) || SHELL_SHEBANG.test(text)) {
    return wrapLineComments(text, '#', width)
  }

  return text
}

/** Describes what is wrong with the wrapping of a file, as `path:line: problem`. */
export function problemsOf(path: string, text: string, width = WIDTH): string[] {
  const wrapped = wrapFile(path, text, width)
  if (wrapped !== text) {
    const expected = wrapped.split('\n')
    const line = text.split('\n').findIndex((actual, index) => actual !== expected[index]) + 1
    const place = line === 0 ? path : `${path}:${line}`

    return [`${place}: not formatted to ${width} columns. Run \`npm run format\`.`]
  }

  const lines = SCRIPT.test(path) ? longCommentLines(path, text, width) : []
  return lines.map((line) => `${path}:${line}: wider than ${width} columns. Break it by hand.`)
}
