// Wraps the text of a comment, from which the comment markers have been removed.
//
// A paragraph is refilled only if one of its lines is too long, so deliberate line breaks survive.
// Tables, diagrams, code and directives are never changed.

/** Inline code and inline tags count as one word, even if they contain spaces. */
const WORD = /(?:(`+).+?\1|\{@[^}]*\}|\S)+/g

/** Words that Markdown, JSDoc or a linter would interpret at the start of a line. */
const SYNTAX = /^(?:[-+*=_#]+$|\d+[.)]$|[@>|]|```|~~~|:::|biome-ignore)/

const LIST_MARKER = /^ *(?:[-*]|\d+[.)]) (?=\S)/
const DIRECTIVE = /^(?:biome-ignore|@ts-|@vite|@transcript|Stryker (?:disable|restore)|shellcheck )/

/** Indented text, aligned columns, a table row or a heading. */
const LAID_OUT = /^ |\S {2,}\S|^\||^#+ |^[A-Z ]+$/

/** A setting or a TOML table that is commented out. */
const SETTING = /^[\w.]+ ?= ?(?:\S+$|["'[{])|^\[[\w.[\]]+\]$/

/** The dashes that extend a section's title to the margin. */
const RULER = /-{4,}$/

interface Block {
  readonly kind: 'prose' | 'verbatim' | 'example'
  /** The bullet or number of a list item, with its indentation. */
  readonly marker: string
  readonly lines: string[]
}

export type FormatExample = (code: string, width: number) => string

export const isDirective = (text: string) => DIRECTIVE.test(text)

export const fits = (text: string, width: number) =>
  text.split('\n').every((line) => line.length <= width)

/** Returns false for a directive, a table row, and a single word such as a URL. */
export function isBreakable(text: string): boolean {
  const words = wordsOf(text.replace(LIST_MARKER, ''))
  return words.length > 1 && !isDirective(text) && !text.startsWith('|')
}

export function reflow(
  lines: readonly string[],
  width: number,
  formatExample: FormatExample = (code) => code,
): string[] {
  return blocksOf(lines).flatMap((block) => {
    const text = block.lines.join('\n')
    if (block.kind === 'verbatim' || fits(text, width)) {
      return block.lines.map((line) => shortenRuler(line, width))
    }

    return block.kind === 'example' ? formatExample(text, width).split('\n') : fill(block, width)
  })
}

function blocksOf(lines: readonly string[]): Block[] {
  const blocks: Block[] = []
  let isFenced = false

  for (const line of lines) {
    const last = blocks.at(-1)
    const isFence = line.trimStart().startsWith('```')
    if (isFence) {
      isFenced = !isFenced
    }

    if (isFence || isFenced) {
      blocks.push({ kind: 'verbatim', marker: '', lines: [line] })
    } else if (line.startsWith('@example')) {
      blocks.push({ kind: 'verbatim', marker: '', lines: [line] })
      blocks.push({ kind: 'example', marker: '', lines: [] })
    } else if (last !== undefined && continues(last, line)) {
      last.lines.push(line)
    } else {
      const marker = LIST_MARKER.exec(line)?.[0] ?? ''
      const kind = isProse(line.slice(marker.length)) ? 'prose' : 'verbatim'
      blocks.push({ kind, marker, lines: [line] })
    }
  }

  return blocks
}

function isProse(text: string): boolean {
  return text !== '' && ![LAID_OUT, SETTING, RULER, DIRECTIVE].some((it) => it.test(text))
}

function shortenRuler(line: string, width: number): string {
  const isOnlyDashesCut = /^-{4,}$/.test(line.slice(width - 4))
  return isOnlyDashesCut ? line.slice(0, width) : line
}

function continues({ kind, marker }: Block, line: string): boolean {
  if (kind === 'verbatim' || /^@\w+(?: |$)/.test(line)) {
    return false
  }

  if (kind === 'example') {
    return true
  }

  const isAligned = line.startsWith(' '.repeat(marker.length))
  return isAligned && !LIST_MARKER.test(line) && isProse(line.slice(marker.length))
}

/** Splits text at the spaces where a line may break. */
function wordsOf(text: string): string[] {
  const words: string[] = []
  for (const word of text.match(WORD) ?? []) {
    const staysWithPrevious = words.length > 0 && SYNTAX.test(word)
    words.push(staysWithPrevious ? `${words.pop()} ${word}` : word)
  }

  return words
}

function fill({ marker, lines }: Block, width: number): string[] {
  const text = lines.map((line) => line.slice(marker.length)).join(' ')
  const [first = '', ...words] = wordsOf(text)
  const filled: string[] = []
  let line = marker + first

  for (const word of words) {
    if (line.length + 1 + word.length <= width) {
      line += ` ${word}`
    } else {
      filled.push(line)
      line = ' '.repeat(marker.length) + word
    }
  }

  return [...filled, line]
}
