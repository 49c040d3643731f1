// Writes the API reference: one Markdown page for each entry point. A type is documented on the
// first page that exports it, or else on the first page that mentions it, and other pages link
// there.

import { anchorsOf, codeBlock, slugOf } from '../../../scripts/docs/markdown.ts'
import { formatMarkdown } from '../../../scripts/format/markdown.ts'
import { OPTIONAL_FEATURES } from '../../../workers/core/optional-features.ts'
import {
  type Comment,
  type Declaration,
  exportsOf,
  type Member,
  withMentions,
} from './public-api.ts'

const guide = (name: string) => `[The guide](../guides/${name}.md) shows how to use it.`

/**
 * The introduction of each page, and the exports that a reader needs first. The other exports
 * follow in alphabetical order.
 */
export const PAGES: Readonly<Record<string, { intro: string; first: string }>> = {
  waypost: {
    intro: 'The core API: clients, rooms, channels, files and identities.',
    first:
      'createClient Waypost Room RoomEvents Handle Peer RoomChannel Channel ChannelEvents ClientOptions identities Identities WaypostError',
  },
  'waypost/react': {
    intro: `React hooks for the client and its features.  ${guide('react')}`,
    first: 'WaypostProvider useWaypost useRoom usePeers usePresence useChannel useListener',
  },
  'waypost/documents': {
    intro: `End-to-end encrypted Yjs documents that also work offline. ${guide('documents')}`,
    first:
      'openDocument openPrivateDocument SharedDocument RoomDocument PrivateDocument DocumentMembers',
  },
  'waypost/users': {
    intro: `Users, their devices, and the secrets from which identities are derived. ${guide('recovery')}`,
    first: 'findUser listDevices removeDevice',
  },
  'waypost/topics': {
    intro: `Publish and subscribe, for audiences that are too large for a room. ${guide('topics')}`,
    first: 'openTopic Topic',
  },
  'waypost/mail': {
    intro: `Messages to peers that are offline, and push notifications about them. ${guide('mail')}`,
    first: 'openMail enablePush',
  },
  'waypost/dht': {
    intro: `A public distributed hash table for content, signed names and peer announcements. ${guide('dht')}`,
    first: 'openDht Dht DhtCalls openBalancer Balancer',
  },
  'waypost/attachments': {
    intro: `Encrypted files that wait at the edge. ${guide('files')}`,
    first: 'attachments Attachments Attachment',
  },
  'waypost/calls': {
    intro: `Audio and video in rooms. ${guide('calls')}`,
    first: 'openCall RoomCall CallEvents',
  },
  'waypost/server': {
    intro: `Lets your own server log users in, send messages and edit documents. ${guide('server')}`,
    first: 'createBackend Backend',
  },
  'waypost/edge': {
    intro: `Mounts the edge in your own Cloudflare Worker. ${guide('own-worker')}

Two more kinds of entry point belong to it. You do not call anything in them, but re-export them from your Worker:

| Line in your Worker | Effect |
|---|---|
| \`export * from 'waypost/edge/objects'\` | Exports the Durable Object classes that every edge needs. |
| \`export * from 'waypost/edge/NAME'\` | Adds an optional feature: ${Object.keys(OPTIONAL_FEATURES)
      .map((name) => `\`${name}\``)
      .join(', ')}. |`,
    first: 'edge EdgeOptions',
  },
  'waypost/test': {
    intro: `Runs a complete edge inside your tests. ${guide('testing')}`,
    first: 'startEdge TestEdge Controls LaunchOptions EdgeOptions',
  },
  'waypost/node': {
    intro: `The client for Node, with direct links over TCP and WebRTC, and peer discovery. ${guide('node')}`,
    first: 'createClient findPeers',
  },
  'waypost/experimental/peer': {
    intro: `A Node peer that keeps topics, documents and content available. ${guide('always-on')}`,
    first: 'startPeer AlwaysOnPeer',
  },
  'waypost/experimental/network': {
    intro: `Tunes bandwidth and direct links, and how peers find and admit each other. ${guide('bandwidth')}`,
    first: 'enableConnections configure ConnectionSettings hold HeldLink rankEdges',
  },
  'waypost/experimental/agreement': {
    intro: `Final group decisions, with proofs that verify offline. ${guide('agreement')}`,
    first: 'openAgreement Agreement verifyDecision',
  },
  'waypost/experimental/dag': {
    intro: `Puts many signed changes into one final order. ${guide('dag')}`,
    first: 'openDag Dag verifyVertex',
  },
  'waypost/experimental/games': {
    intro: `Games whose moves a room's host runs, with seats and a stored state. ${guide('games')}`,
    first: 'joinGame Game GameOptions',
  },
  'waypost/experimental/mail-history': {
    intro: `Keeps a mail channel's conversations on all of a user's devices. ${guide('mail')}`,
    first: 'openMailHistory MailHistory HistoryMessage',
  },
  'waypost/experimental/private': {
    intro: `Routes messages through other peers, to hide who writes to whom. ${guide('private')}`,
    first: 'openPrivateRoutes PrivateRoutes PrivateChannel',
  },
  'waypost/experimental/compute': {
    intro: `Distributes tasks among the peers of a room, and averages their vectors. ${guide('compute')}`,
    first: 'openCompute Compute',
  },
  'waypost/experimental/compute/worker': {
    intro:
      'Defines the tasks that a worker of [`waypost/experimental/compute`](compute.md) can run.',
    first: 'serve',
  },
  'waypost/experimental/react': {
    intro: 'React hooks for the experimental features.',
    first: 'useAgreement useGame useMailHistory useConversation',
  },
}

export function fileOf(entryPoint: string): string {
  // Only `react` exists both with and without the prefix.
  const prefix = entryPoint.endsWith('/react') ? 'waypost/' : /waypost\/(?:experimental\/)?/
  return `${entryPoint.replace(prefix, '').replace('/', '-')}.md`
}

interface Place {
  readonly entryPoint: string
  readonly name: string
  readonly exportedAs: string | undefined
}

const isType = ({ kind }: Declaration) => kind === 'interface' || kind === 'type'

const places = new Map<Declaration, Place>()
for (const isExported of [true, false]) {
  for (const entryPoint of Object.keys(PAGES)) {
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
  const first = PAGES[entryPoint]!.first.split(' ')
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

export const generatedBy = (source: string) =>
  `<!-- Generated from ${source}. To update it, run \`npx vitest run test/project/docs/reference.test.ts -u\`. -->`

export function referencePage(entryPoint: string): string {
  const declarations = declarationsOn(entryPoint)
  const values = declarations.filter(([declaration]) => !isType(declaration))
  const summaries = values.map(([declaration]) => {
    const [sentence] = declaration.comment.text.replaceAll('\n', ' ').split(/(?<=\.) /)
    return `| ${linkTo(declaration, entryPoint)} | ${sentence} |`
  })
  const blocks = [
    `# API: \`${entryPoint}\``,
    generatedBy('the doc comments in the source'),
    PAGES[entryPoint]!.intro,
    codeBlock('typescript', `import { ${values[0]?.[1].name} } from '${entryPoint}'`),
    ...(values.length > 1 ? [['| Export | Purpose |', '|---|---|', ...summaries].join('\n')] : []),
    ...declarations.flatMap(([declaration, place]) => section(declaration, place)),
  ]

  return formatMarkdown(blocks.join('\n\n'))
}
