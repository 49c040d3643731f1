// The commands of `waypost`. Each declares its arguments and options once, and both its parser and
// its `--help` page are built from that. A command loads its code only when it runs.

import { extname } from 'node:path'
import { type ParseArgsOptionsConfig, parseArgs } from 'node:util'
import { EXAMPLES } from './examples.ts'
import { CommandError, helpHint, say } from './terminal.ts'

/**
 * Imports a feature's module. The path is computed, so that this file still compiles if the feature
 * is deleted.
 */
const importFeature = (path: string) => import(`${path}${extname(import.meta.url)}`)

const NEEDS_ADMIN =
  'It needs ADMIN_TOKEN in the environment. For a local edge, it reads the token from .dev.vars.'

export const COMMANDS: Readonly<Record<string, Command>> = {
  init: command({
    summary: 'Create a small working app',
    args: '[folder]',
    details: `The examples are ${EXAMPLES.join(', ')}.`,
    options: {
      example: { help: 'Start from this example. Default: chat', value: '<name>' },
    },
    async run([folder = '.'], { example = 'chat' }) {
      const { init } = await import('./init.ts')
      return init(folder, example)
    },
  }),
  secrets: command({
    summary: "Create the edge's secrets at Cloudflare, and optionally set up TURN",
    args: '[config]',
    details:
      'It adds PASS_SECRET and ADMIN_TOKEN, and also TOKEN_SECRET and IDENTITY_SECRET if secrets.required lists them.\n' +
      'Values come from the environment, or are generated. If the Worker already has one of these, it stays.',
    options: {
      env: { help: 'The environment in your wrangler configuration', value: '<name>' },
      turn: { help: "Set up Cloudflare's TURN service, which calls need behind strict NATs" },
      'allow-open-turn': {
        help: 'Allow --turn on an open edge, where strangers can run up your bill',
      },
    },
    async run([config], values) {
      const { secrets } = await import('./worker/secrets.ts')
      return secrets(values, config)
    },
  }),
  serve: command({
    summary: 'Run your built app and its edge on your own server (experimental)',
    args: '[config]',
    details:
      'This command is experimental: any release may change it, or the format of its data folder.\n' +
      'It runs what `wrangler deploy` would upload, so run `vite build` first. Settings and secrets come from your wrangler\n' +
      'configuration, then from settings.env in the data folder, then from the environment.',
    options: {
      listen: {
        help: 'Where to accept HTTP, such as *:8080. Default: 127.0.0.1:8787',
        value: '<address>',
      },
      data: { help: 'Where to store data and secrets. Default: .waypost/serve', value: '<folder>' },
      proxy: {
        help: 'Trust X-Forwarded-For and X-Forwarded-Proto from these IP addresses or ranges',
        value: '<list>',
      },
      cluster: {
        help: 'Join the cluster in this bucket, such as s3://my-bucket/waypost',
        value: '<bucket>',
      },
      node: {
        help: 'The private address at which other nodes reach this one, such as 10.0.0.1:7000',
        value: '<address>',
      },
    },
    async run([config], values) {
      const { serve } = await import('./serve/serve.ts')
      return serve(values, config)
    },
  }),
  doctor: command({
    summary: 'Check that an edge works, and diagnose why peers do not connect',
    args: '[url]',
    details:
      'The default URL is http://localhost:8787. A closed edge needs its TOKEN_SECRET and ADMIN_TOKEN in the environment.\n' +
      "With only a user's token in WAYPOST_TOKEN, some steps are skipped. For a local edge, secrets also come from .dev.vars.",
    options: {
      network: { help: 'The network to test. Default: default', value: '<name>' },
      room: {
        help: 'The room to test, if the token allows only some. Default: a new one',
        value: '<name>',
      },
    },
    async run([url], values) {
      const { doctor } = await importFeature('./features/doctor/index')
      return doctor(url, values)
    },
  }),
  drain: command({
    summary: "Send an edge's clients to their next edge",
    args: '<url>',
    details: NEEDS_ADMIN,
    options: { undo: { help: 'Let the clients return' } },
    async run([url], { undo = false }) {
      const { drain } = await import('./drain.ts')
      return drain(url, undo)
    },
  }),
  backup: command({
    summary: 'Save everything that an edge stores to a file',
    args: '<url> <file>',
    details: NEEDS_ADMIN,
    options: { network: { help: 'Save only this network', value: '<name>' } },
    async run([url, file], { network }) {
      const { backup } = await importFeature('./features/admin/recovery/index')
      return backup(url, file, network)
    },
  }),
  restore: command({
    summary: 'Write a backup into an edge, or roll its storage back',
    args: '<url> [file]',
    details: NEEDS_ADMIN,
    options: {
      replace: { help: 'Also overwrite objects that have data' },
      at: {
        help: 'Instead of a file, roll back to a time in the last 30 days, such as 2026-12-24T18:30Z',
        value: '<time>',
      },
      network: { help: 'Restore only this network', value: '<name>' },
      only: {
        help: 'Restore only this store, such as MAILBOXES or users',
        value: '<store>',
      },
    },
    async run([url, file], values) {
      const { restore } = await importFeature('./features/admin/recovery/index')
      return restore(url, file, values)
    },
  }),
  drill: command({
    summary: 'Test backup and restore on a temporary network',
    args: '<url>',
    details: NEEDS_ADMIN,
    options: { count: { help: 'How many items to store. Default: 10000', value: '<number>' } },
    async run([url], { count }) {
      const { drill } = await importFeature('./features/admin/recovery/index')
      return drill(url, count)
    },
  }),
  peer: command({
    summary: 'Run a peer that stays online on behalf of others',
    args: '<url>...',
    details:
      'You can repeat the first five options. WAYPOST_PASSWORD in the environment is the password of the rooms and topics.',
    options: {
      topic: { help: 'Forward the messages of a topic', value: '<name>', isRepeatable: true },
      document: {
        help: "Keep a document. The invite URL comes from members.invite('read')",
        value: '<url>',
        isRepeatable: true,
      },
      content: { help: 'Store and provide content in the DHT', value: '<cid>', isRepeatable: true },
      room: { help: 'Stay in a room', value: '<name>', isRepeatable: true },
      admin: {
        help: 'Let the client with this id send documents and content to keep',
        value: '<id>',
        isRepeatable: true,
      },
      relay: { help: 'Relay encrypted traffic between neighbours that cannot reach each other' },
      hop: { help: 'Act as a hop for private routes' },
      'hop-layer': {
        help: 'Act as a hop in this layer: entry, middle or delivery',
        value: '<layer>',
      },
      'upload-kbps': { help: 'Limit uploads. Default: 10000', value: '<n>' },
      'download-kbps': { help: 'Limit downloads. Default: no limit', value: '<n>' },
      'disk-mb': { help: 'Disk space for documents and content. Default: 1000', value: '<n>' },
      port: { help: 'The TCP port for other Node peers. Default: any free port', value: '<n>' },
      'port-mapping': { help: 'Ask the router to forward that port' },
      gateway: { help: 'Ask the router at this IPv4 address to forward it', value: '<address>' },
      network: { help: 'The network to join. Default: default', value: '<name>' },
      identity: { help: 'The name of the stored identity. Default: peer', value: '<name>' },
      directory: {
        help: 'Where the identity and its data are stored. Default: ~/.waypost/identities',
        value: '<folder>',
      },
      'token-file': {
        help: 'File with the token for a closed edge. It is read again when the token expires',
        value: '<file>',
      },
    },
    async run(urls, values) {
      const { peer } = await importFeature('./experimental/peer/index')
      return peer(urls, values)
    },
  }),
  predeploy: command({
    summary: 'Check the settings before a deploy. wrangler runs this for you',
    args: '[config]',
    details: 'It also adds the scripts of earlier releases to the built site.',
    options: {},
    async run([config]) {
      const { predeploy } = await import('./worker/predeploy.ts')
      return predeploy(config)
    },
  }),
}

// ---- parsers and help pages ---------------------------------------------------------------------

interface Command {
  readonly summary: string
  run(name: string, args: string[]): Promise<void> | void
}

export interface Option {
  readonly help: string
  /** The placeholder for its value, such as `<port>`. An option without one is a flag. */
  readonly value?: string
  readonly isRepeatable?: true
}

/** An option's parsed type: a list if it repeats, a string, or a boolean for a flag. */
type Value<Declared> = Declared extends { readonly isRepeatable: true }
  ? string[]
  : Declared extends { readonly value: string }
    ? string
    : boolean

type Values<Options> = { readonly [Name in keyof Options]?: Value<Options[Name]> }

export interface Definition<Options> {
  readonly summary: string
  /** The positional arguments, such as `<url> [file]`. `...` lets the last one be repeated. */
  readonly args: string
  readonly details: string
  readonly options: Options
  run(args: readonly string[], values: Values<Options>): Promise<void> | void
}

function command<const Options extends Record<string, Option>>(
  definition: Definition<Options>,
): Command {
  return {
    summary: definition.summary,
    run(name, args) {
      if (args.includes('--help') || args.includes('-h')) {
        say(helpPage(name, definition))
        return
      }

      const { positionals, values } = parse(name, definition, args)
      return definition.run(positionals, values as Values<Options>)
    },
  }
}

type Syntax = Omit<Definition<Record<string, Option>>, 'run'>

function parse(name: string, syntax: Syntax, args: string[]) {
  const options: ParseArgsOptionsConfig = {}
  for (const [option, { value, isRepeatable = false }] of Object.entries(syntax.options)) {
    options[option] = { type: value === undefined ? 'boolean' : 'string', multiple: isRepeatable }
  }

  const parsed = parseArgs({ args, options, allowPositionals: true })

  const declaredCount = syntax.args.split(' ').filter(Boolean).length
  const isLastRepeatable = syntax.args.endsWith('...')
  const extra = parsed.positionals[declaredCount]
  if (extra !== undefined && !isLastRepeatable) {
    throw new CommandError(`Unexpected argument "${extra}".`, helpHint(name))
  }

  return parsed
}

function helpPage(name: string, { summary, args, details, options }: Syntax): string {
  const allOptions = Object.entries<Option>({ ...options, help: { help: 'Show this page' } })
  const lines = allOptions.map(([option, { help, value = '' }]) => {
    const usage = `--${option} ${value}`
    return `  ${usage.padEnd(20)} ${help}`
  })

  return [
    `Usage: npx waypost ${name} ${args} [options]`,
    `${summary}.\n${details}`,
    lines.join('\n'),
  ].join('\n\n')
}
