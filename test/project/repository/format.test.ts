// Checks how `npm run format` wraps comments and Markdown, and what `npm run lint` reports. The
// examples use a narrow page, to stay short.

import { describe, expect, it } from 'vitest'
import { sectionsOf } from '../../../scripts/docs/contents.ts'
import { problemsOf, wrapFile } from '../../../scripts/format/files.ts'

const WIDTH = 30
const FULL = 'one two three four five'
const LONG = `${FULL} sixteen`

type Change = readonly [what: string, path: string, before: string, after: string]

const CHANGES: readonly Change[] = [
  ['a paragraph', 'a.ts', `// ${LONG}\n// more`, `// ${FULL}\n// sixteen more`],
  ['a list', 'a.ts', `// 1. ${LONG}\n// 2. b`, `// 1. ${FULL}\n//    sixteen\n// 2. b`],
  ['a doc comment', 'a.ts', `/** ${LONG} */`, `/**\n * ${FULL}\n * sixteen\n */`],
  ['inline code as one word', 'a.ts', `// ${FULL} \`a b\``, `// ${FULL}\n// \`a b\``],
  ['a ruler', 'a.ts', `// a ${'-'.repeat(40)}`, `// a ${'-'.repeat(25)}`],
  ['a trailing comment', 'a.ts', `f('‖😀') // ${FULL}`, `// ${FULL}\nf('‖😀')`],
  [
    'a trailing comment below a directive',
    'a.ts',
    `// biome-ignore a: b\ncall() // ${FULL}`,
    `// ${FULL}\n// biome-ignore a: b\ncall()`,
  ],
  [
    'text before a tag',
    'a.ts',
    `/**\n * ${LONG}\n * @throws a\n */`,
    `/**\n * ${FULL}\n * sixteen\n * @throws a\n */`,
  ],
  [
    'an example as code',
    'a.ts',
    `/**\n * @example\n * call(firstValue, secondValue)\n */`,
    `/**\n * @example\n * call(\n *   firstValue,\n *   secondValue,\n * )\n */`,
  ],
  ['text above a setting', 'a.toml', `# ${LONG}\n# a = 1`, `# ${FULL}\n# sixteen\n# a = 1`],
  ['a CSS comment', 'a.css', `/* ${LONG} */`, `/*\n * ${FULL}\n * sixteen\n */`],
  ['a ProVerif comment', 'a.pv', `(* ${LONG} *)`, `(* ${FULL}\n   sixteen *)`],
  ['a Markdown list', 'a.md', `- ${LONG}`, `- ${FULL}\n  sixteen`],
  ['an alert', 'a.md', `> [!NOTE]\n> ${LONG}`, `> [!NOTE]\n> ${FULL}\n> sixteen`],
  [
    'a code block',
    'a.md',
    `\`\`\`js\ncall() // ${FULL}\n\`\`\``,
    `\`\`\`js\n// ${FULL}\ncall()\n\`\`\``,
  ],
]

describe('the formatter', () => {
  it.each(CHANGES)('wraps %s, and lint accepts only the result', (_, path, before, after) => {
    expect(wrapFile(path, `${before}\n`, WIDTH)).toBe(`${after}\n`)
    expect(problemsOf(path, `${before}\n`, WIDTH)).toHaveLength(1)
    expect(problemsOf(path, `${after}\n`, WIDTH)).toEqual([])
  })

  it.each(['-', '+', '*', '1.', '#', '>'])('does not start a line with %s', (word) => {
    expect(wrapFile('a.ts', `// ${FULL} six ${word} a\n`, WIDTH)).toContain(`// six ${word} a`)
    expect(wrapFile('a.md', `${FULL} eleven ${word} a\n`, WIDTH)).not.toContain(`\n${word}`)
  })

  it.each([
    ['a template', 'a.ts', `f(\`\n// ${LONG}\n\`)`],
    ['a directive', 'a.ts', `// biome-ignore a: ${LONG}`],
    ['a URL', 'a.ts', '// https://example.com/one/two/three'],
    ['a table', 'a.md', `| a | b |\n|---|---|\n| ${LONG} | c |`],
    ['front matter', 'a.md', `---\ntitle: ${LONG}\n---`],
    ['a shell command', 'a.md', `\`\`\`sh\n${LONG}\n\`\`\``],
  ])('allows %s to be longer', (_, path, text) => {
    expect(problemsOf(path, `${text}\n`, WIDTH)).toEqual([])
  })

  it.each([
    ['aligned text', `// a\n// name   ${LONG}\n`],
    ['a comment that would move into a template', `f(\`\n\`) // ${LONG}\n`],
  ])('asks the author to break %s', (_, text) => {
    expect(problemsOf('a.ts', text, WIDTH)).toEqual([
      'a.ts:2: wider than 30 columns. Break it by hand.',
    ])
  })

  it('keeps the markers of a VitePress container on their own lines', () => {
    const lines = wrapFile('a.md', `::: tip\n${LONG}\n:::\n`, WIDTH).trim().split(/\n+/)
    expect(lines).toEqual(['::: tip', FULL, 'sixteen', ':::'])
  })

  it('does not change what the site reads from its table of contents', () => {
    const contents = `## Guides\n\n- [Rooms](rooms.md): ${LONG}\n`
    expect(sectionsOf(wrapFile('a.md', contents, WIDTH))).toEqual(sectionsOf(contents))
  })
})
