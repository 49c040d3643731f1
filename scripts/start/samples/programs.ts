// Turns the first sample of each guide into programs for two peers, Ada and Bob. The samples are
// read from the guides. This file adds what a guide takes for granted, such as a room, and a line
// that shows the result. docs/samples.md lists the names that the page defines for these additions.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { headingsOf } from '../../docs/markdown.ts'
import { root } from '../../paths.ts'

interface Sample {
  /** Which of the guide's code blocks is the first one for a page. Default: 0. */
  readonly block?: number
  /** What the visitor has to know or do. */
  readonly note?: string
  /** Returns the paragraphs of Ada's program, given the guide's code. */
  ada(code: string): readonly string[]
  /** The same for Bob. Write it as if for Ada, because the two names are swapped afterwards. */
  bob?(code: string): readonly string[]
}

const CLIENT = `import { createClient } from 'waypost'
const waypost = createClient({ edge: '/edge', network })`
const LOGGED_IN = `import { createClient } from 'waypost'
const waypost = createClient(await login('ada'))`
const ROOM = `const room = await waypost.room('lobby', { presence: { name: 'Ada' } }).ready`
const IN_ROOM = `${CLIENT}\n${ROOM}`
const WITH_BOB = `${CLIENT}\nconst bob = await exchange((await waypost.ready).id)`
const SHOW_USER = `console.log('logged in as', (await waypost.ready).userId)`
const FILES = `const files = room.channel('files')`

const LOGIN_NOTE =
  'This sample needs logins, so `login()` supplies the options `edge` and `auth` of a closed edge.'
const TWO_VOTERS_NOTE = 'Waypost warns because this sample has only two voters, and not four.'

const both = (program: Sample['ada']): Sample => ({ ada: program, bob: program })
const withLogin = (code: string) =>
  code.replace(/edge: '\/edge',\s+auth: '\/api\/waypost'/, "...(await login('ada'))")

/** Splits the code above the line that contains `text`. */
function splitAt(text: string, code: string): [before: string, rest: string] {
  if (!code.includes(text)) {
    throw new Error(`The sample no longer contains '${text}'.`)
  }

  const index = code.lastIndexOf('\n', code.indexOf(text))
  return [code.slice(0, index), code.slice(index)]
}

const before = (text: string, code: string) => splitAt(text, code)[0]
const startingAt = (text: string, code: string) => splitAt(text, code)[1]

/** The keys are the names of the guides. docs/samples.md says why the others are missing. */
export const SAMPLES: Readonly<Record<string, Sample>> = {
  rooms: both((code) => [code]),
  messages: both((code) => [IN_ROOM, code]),
  mail: {
    ada: (code) => ['const bob = await exchange()', code],
    bob: (code) => [before('dm.send', code), 'await exchange((await waypost.ready).id)'],
  },
  topics: {
    ...both((code) => [code]),
    note: 'These messages go through the edge. With the option `mesh: true`, peers gossip them too.',
  },
  dht: {
    note: 'Ada publishes the scores under a name. Bob knows only her id and that name.',
    ada: (code) => [
      before('// Any peer', code),
      `console.log('I have published the scores')\nawait exchange(waypost.id)`,
    ],
    bob: (code) => [
      before('dht.put', code),
      `const bob = await exchange()\nconsole.log('Looking up the scores that', bob, 'has published')`,
      startingAt('// Any peer', code).replace('waypost.id', 'bob'),
    ],
  },
  agreement: {
    note: TWO_VOTERS_NOTE,
    ada: (code) => [
      WITH_BOB,
      code,
      `console.log('The proof confirms', decision.key, decision.value)`,
    ],
    bob: (code) => [WITH_BOB, before('agreement.propose', code)],
  },
  dag: {
    note: `Ada and Bob both book seat 12A, and agree on who gets it. ${TWO_VOTERS_NOTE}`,
    ...both((code) => [WITH_BOB, code]),
  },
  private: {
    ada: (code) => [
      before('routes.address', code).replace("edge: '/edge', identity: 'ada'", 'edge, network'),
      `showProgress(routes)\nconst bob = await exchange() // His address`,
      startingAt('tips.send', code).replace(/prompt\(.+?\)/, 'bob'),
    ],
  },
  compute: {
    block: 1,
    note: 'The workers run `tasks.js` from the guide. To see training, open the examples.',
    ada: (code) => [IN_ROOM, code, `console.log(counts.reduce((a, b) => a + b), 'primes')`],
    bob: (code) => [IN_ROOM, before('const ranges', code)],
  },
  documents: { note: LOGIN_NOTE, ...both((code) => [withLogin(code)]) },
  feeds: { note: LOGIN_NOTE, ...both((code) => [withLogin(code)]) },
  editors: {
    note: 'The first run installs the editor. Then type into either one.',
    ...both((code) => [code]),
  },
  react: both((code) => [
    code,
    `import { createRoot } from 'react-dom/client'
createRoot(document.body.appendChild(document.createElement('div'))).render(<App />)`,
  ]),
  files: {
    note: LOGIN_NOTE,
    ada: (code) => [`${LOGGED_IN}\n${ROOM}`, code, 'console.log(file.name, await file.text())'],
  },
  streams: {
    ada: (code) => [`${IN_ROOM}\n${FILES}`, code],
    bob: () => [
      `${IN_ROOM}\n${FILES}`,
      `const file = new File([new Uint8Array(200_000)], 'zeros.bin')
room.on('join', (peer) => files.sendFile(file, { to: peer }))`,
    ],
  },
  calls: both((code) => [code]),
  games: both((code) => [IN_ROOM, code]),
  identities: {
    ada: (code) => [code, `console.log('In every run, my id ends in', id.slice(-6))`],
  },
  logins: { block: 1, note: LOGIN_NOTE, ada: (code) => [withLogin(code), SHOW_USER] },
  sharing: { note: LOGIN_NOTE, ada: (code) => [LOGGED_IN, code] },
  verification: {
    note: LOGIN_NOTE,
    ...both((code) => [
      LOGGED_IN,
      code,
      `console.log('Bob is', (await findUser(waypost, 'bob')).verification)`,
    ]),
  },
  recovery: {
    note: `${LOGIN_NOTE} Ada has only this device, so none is removed.`,
    ada: (code) => [
      LOGGED_IN,
      code,
      `console.log('My devices:', (await listDevices(waypost)).map(({ name }) => name))`,
    ],
  },
  connections: { ada: (code) => [IN_ROOM, code], bob: () => [IN_ROOM] },
  bandwidth: {
    note: 'This sample only changes a setting, and prints nothing.',
    ada: (code) => [CLIENT, code],
  },
}

export function readGuide(name: string): { title: string; blocks: readonly string[] } {
  const markdown = readFileSync(join(root, 'docs', 'guides', `${name}.md`), 'utf8')
  const blocks = [...markdown.matchAll(/^```[jt]sx?\n([\s\S]*?)^```$/gm)]

  return { title: headingsOf(markdown)[0] ?? name, blocks: blocks.map(([, code = '']) => code) }
}

const OTHER_NAME: Readonly<Record<string, string>> = {
  ada: 'bob',
  Ada: 'Bob',
  bob: 'ada',
  Bob: 'Ada',
}

/** Returns the program of each peer, by the peer's name. */
export function programsOf(name: string, { block = 0, ada, bob }: Sample): Record<string, string> {
  // The page shows the real output, so it leaves out the comments that state it.
  const code = `// From the guide:\n${readGuide(name).blocks[block]}`.replace(/ \/\/ => .+/g, '')
  const toText = (paragraphs: readonly string[]) => paragraphs.map((it) => it.trim()).join('\n\n')
  const swapNames = (text: string) =>
    text.replace(/\b(?:ada|bob)\b/gi, (word) => OTHER_NAME[word] ?? word)

  return { Ada: toText(ada(code)), ...(bob && { Bob: swapNames(toText(bob(code))) }) }
}
