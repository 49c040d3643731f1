// Formats Markdown with dprint's plugin, since Biome 2.5 does not support it. Whatever generates a
// page must pass it through `formatMarkdown`, or lint will reject the page.

import { readFileSync } from 'node:fs'
import { createFromBuffer } from '@dprint/formatter'
import { getPath } from '@dprint/markdown'
import { WIDTH } from './biome.ts'
import { withPrefix } from './comments.ts'
import { fits } from './reflow.ts'
import { formatExample } from './script.ts'

const OPTIONS = {
  textWrap: 'always',
  wrapCodeSpans: false,
  emphasisKind: 'asterisks',
  // Aligning a table would pad every row to the length of its longest cells.
  'table.skipFormat': true,
  'html.skipFormat': true,
  'codeBlock.skipFormat': true,
  'codeBlock.preserveIndentation': true,
  'codeBlock.preserveBlankLines': true,
}

const CODE_BLOCK = /^( *)(`{3,})([^`\n]*)\n(.*?)^\1\2$/gms
const SCRIPT_LANGUAGE = /^(?:[jt]sx?|javascript|typescript)\b/

const dprint = createFromBuffer(readFileSync(getPath()))

function wrapProse(text: string, width: number): string {
  // dprint would join the markers of a VitePress container with its text, so they pass as comments.
  const fileText = text.replace(/^( *)(:::.*)$/gm, '$1<!--$2-->')

  dprint.setConfig({ lineWidth: width }, OPTIONS)
  const wrapped = dprint.formatText({ filePath: 'page.md', fileText })
  return wrapped.replace(/^( *)<!--(:::.*)-->$/gm, '$1$2')
}

export function formatMarkdown(text: string, width = WIDTH): string {
  const wrapped = wrapProse(text, width)

  return wrapped.replace(CODE_BLOCK, (block, indent, fence, language, body: string) => {
    if (!SCRIPT_LANGUAGE.test(language) || fits(body, width)) {
      return block
    }

    const code = body.trimEnd().replace(new RegExp(`^${indent}`, 'gm'), '')
    const lines = formatExample(code, width - indent.length).split('\n')
    return withPrefix(indent, [fence + language, ...lines, fence])
  })
}
