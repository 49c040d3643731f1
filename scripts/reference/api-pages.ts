// Generates the API reference: one Markdown page for each entry point in package.json. A type is
// documented on the first page that exports it, or else on the first page that mentions it, and
// other pages link there.
//
// A page's introduction is written by hand, in the page itself, and is kept. It may name the
// exports that a reader needs first, as in `<!-- Show first: openTopic Topic -->`. The others
// follow in alphabetical order, beginning with the functions.

import { OPTIONAL_FEATURES } from '../../workers/core/optional-features.ts'
import { anchorsOf, codeBlock, slugOf } from '../docs/markdown.ts'
import { formatMarkdown } from '../format-markdown.ts'
import { exists, read } from '../repository/repository-files.ts'
import {
  type Comment,
  type Declaration,
  ENTRY_POINTS,
  exportsOf,
  type Member,
  withMentions,
} from './public-api.ts'

const END_OF_INTRODUCTION =
  '<!-- `npm run reference` generates the rest of this page from the doc comments in the source. -->'

export function fileOf(entryPoint: string): string {
  return `${entryPoint.replace(/waypost\/(?:experimental\/)?/, '').replace('/', '-')}.md`
}

export const pathOf = (entryPoint: string) => `docs/reference/${fileOf(entryPoint)}`

/** A page that does not exist yet begins with the first paragraph of the entry point's comment. */
export function introductionOf(entryPoint: string): string {
  if (!exists(pathOf(entryPoint))) {
    const [paragraph = ''] = read(ENTRY_POINTS[entryPoint]!).split(/\n(?!\/\/ )/)
    return paragraph.replaceAll(/^\/\/ /gm, '')
  }

  const [head = '', generated] = read(pathOf(entryPoint)).split(END_OF_INTRODUCTION)
  if (generated === undefined) {
    throw new Error(`${pathOf(entryPoint)} lacks the line ${END_OF_INTRODUCTION}`)
  }

  // The introduction of `waypost/edge` has a list that we keep up to date.
  const features = Object.keys(OPTIONAL_FEATURES).map((name) => `\`${name}\``)
  return head
    .replace(/^# .*/, '')
    .replace(/(?<=Adds an optional feature: )[^.]+/, features.join(', '))
    .trim()
}

const shownFirst = new Map(
  Object.keys(ENTRY_POINTS).map((entryPoint) => {
    const [, names = ''] = /<!-- Show first: (.+) -->/.exec(introductionOf(entryPoint)) ?? []
    return [entryPoint, names.split(' ').filter(Boolean)]
  }),
)

interface Place {
  readonly entryPoint: string
  readonly name: string
  readonly exportedAs: string | undefined
}

const isType = ({ kind }: Declaration) => kind === 'interface' || kind === 'type'

const places = new Map<Declaration, Place>()
for (const isExported of [true, false]) {
  for (const entryPoint of Object.keys(ENTRY_POINTS)) {
    const exported = exportsOf(entryPoint)
    const mentioned = [...withMentions(exported.values())].map((type) => [type.name, type] as const)
    for (const [name, declaration] of isExported ? exported : mentioned) {
      if (!places.has(declaration)) {
        // Signatures show a type under the name with which it was declared.
        const shown = isType(declaration) ? declaration.name : name
        places.set(declaration, {
          entryPoint,
          name: shown,
          exportedAs: isExported ? name : undefined,
        })
      }
    }
  }
}

/** Returns a page's declarations in the order in which it shows them. */
function declarationsOn(entryPoint: string): readonly (readonly [Declaration, Place])[] {
  const first = shownFirst.get(entryPoint)!
  const rank = ([{ kind }, { name, exportedAs }]: readonly [Declaration, Place]) =>
    first.includes(name)
      ? first.indexOf(name)
      : first.length + (kind === 'function' ? 0 : exportedAs ? 1 : 2)

  return [...places]
    .filter(([, place]) => place.entryPoint === entryPoint)
    .sort((a, b) => rank(a) - rank(b) || a[1].name.localeCompare(b[1].name, 'en'))
}

function linkTo(declaration: Declaration, from: string): string {
  const { entryPoint, name } = places.get(declaration)!

  // Names that differ only in case, such as `identities` and `Identities`, get numbered anchors.
  const namesakes = declarationsOn(entryPoint).filter(
    ([, place]) => slugOf(place.name) === slugOf(name),
  )
  const anchors = [...anchorsOf(namesakes.map(() => `# ${name}`).join('\n'))]
  const anchor = anchors[namesakes.findIndex(([it]) => it === declaration)]

  return `[\`${name}\`](${entryPoint === from ? '' : fileOf(entryPoint)}#${anchor})`
}

function seeAlso(
  mentions: readonly Declaration[],
  from: string,
  owner: Declaration,
): readonly string[] {
  const links = mentions.filter((type) => type !== owner).map((type) => linkTo(type, from))
  return links.length === 0 ? [] : [`See ${new Intl.ListFormat('en-GB').format(links)}.`]
}

const markdownOf = (text: string) =>
  text
    .replace(/^@returns/m, '**Returns**')
    .replaceAll('docs/reference/errors.md', '[docs/reference/errors.md](errors.md)')

function paragraphsOf({ text, throws, examples }: Comment): readonly string[] {
  return [
    ...(text ? [markdownOf(text)] : []),
    ...throws.map((it) => {
      const [, types = '', when] = /^\{(.+?)\} ([\s\S]*)$/.exec(it) ?? []
      return `**Throws** \`${types}\`${types === 'WaypostError' ? ' with the [code](errors.md)' : ''} ${when}`
    }),
    ...examples.flatMap((code) => ['**Example**', codeBlock('tsx', code)]),
  ]
}

function property({ code, comment, mentions }: Member, from: string, owner: Declaration): string {
  const signature = code.replaceAll(/\breadonly (?=\w+\??[: ])/g, '')
  const isShort = !signature.includes('\n')
  const [text = '', ...rest] = paragraphsOf(comment)
  const head = `**\`${isShort ? signature : signature.split(':')[0]}\`**`
  const description = [text, ...seeAlso(mentions, from, owner)].join(' ').trim()
  const blocks = [
    head,
    ...(isShort ? [] : [codeBlock('typescript', signature)]),
    description,
    ...rest,
  ]

  return `- ${blocks
    .filter(Boolean)
    .join('\n\n')
    .replaceAll(/\n(?=.)/g, '\n  ')}`
}

function section(
  declaration: Declaration,
  { entryPoint, name, exportedAs }: Place,
): readonly string[] {
  const { code, comment, members, mentions } = declaration
  const method = (member: Member, index: number, all: readonly Member[]) => [
    // Overloads share a heading.
    ...(all[index - 1]?.name === member.name
      ? []
      : [`### ${name}: ${member.name}${name.endsWith('Events') ? '' : '()'}`]),
    codeBlock('typescript', member.code),
    ...paragraphsOf(member.comment),
    ...seeAlso(member.mentions, entryPoint, declaration),
  ]

  return [
    `## ${name}`,
    ...(code ? [codeBlock('typescript', code.replace(declaration.name, name))] : []),
    ...paragraphsOf(comment),
    ...(exportedAs === name
      ? []
      : [exportedAs ? `Import it as \`${exportedAs}\`.` : 'This type is not exported.']),
    ...seeAlso(mentions, entryPoint, declaration),
    ...members
      .filter(({ isMethod }) => !isMethod)
      .map((it) => property(it, entryPoint, declaration)),
    ...members.filter(({ isMethod }) => isMethod).flatMap(method),
  ]
}

export function apiPage(entryPoint: string): string {
  const declarations = declarationsOn(entryPoint)
  const values = declarations.filter(([declaration]) => !isType(declaration))
  const summaries = values.map(([declaration]) => {
    const [sentence] = declaration.comment.text.replaceAll('\n', ' ').split(/(?<=\.) /)
    return `| ${linkTo(declaration, entryPoint)} | ${sentence} |`
  })
  const blocks = [
    `# API: \`${entryPoint}\``,
    introductionOf(entryPoint),
    END_OF_INTRODUCTION,
    codeBlock('typescript', `import { ${values[0]?.[1].name} } from '${entryPoint}'`),
    ...(values.length > 1 ? [['| Export | Purpose |', '|---|---|', ...summaries].join('\n')] : []),
    ...declarations.flatMap(([declaration, place]) => section(declaration, place)),
  ]

  return formatMarkdown(blocks.join('\n\n'))
}
