// The commands of `waypost`. Each declares its arguments and options once, and both its parser and
// its `--help` page are built from that. A command loads its code only when it runs.

import { extname } from 'node:path'
import { type ParseArgsOptionsConfig, parseArgs } from 'node:util'
import { EXAMPLES } from './examples.ts'
import { parsePort } from './ports.ts'
import { Project } from './project.ts'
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
  dev: command({
    summary: 'Run your site, its functions and the edge on this machine',
    args: '[folder]',
    details:
      'Vite serves your sources. With the folder of a built site, it is served as a deployment would serve it.',
    options: {
      port: { help: 'The port of your app, or of the edge if there is no app', value: '<number>' },
      'edge-port': {
        help: 'The port of the edge behind Vite. Default: the first free one from 8787',
        value: '<number>',
      },
      host: { help: 'Let other devices on your network open the app that Vite serves' },
      cloud: {
        help: 'Imitate Cloudflare, with short-lived isolates, evictions, quotas and billing meters',
      },
    },
    async run([folder], { port, 'edge-port': edgePort, cloud = false, host = false }) {
      const { dev } = await import('./dev/dev.ts')
      return dev(new Project('.'), {
        folder,
        port: parsePort(port),
        edgePort: parsePort(edgePort),
        isCloud: cloud,
        isShared: host,
      })
    },
  }),
  deploy: command({
    summary: 'Deploy your site, its functions and the edge to your Cloudflare account',
    args: '[folder]',
    details: 'Name the folder of a site that you have built, or let Vite build it.',
    options: {
      'dry-run': { help: 'Build and check everything, but upload nothing' },
      temporary: {
        help: "Try it without an account, in a temporary one. This accepts Cloudflare's terms",
      },
      turn: { help: "Set up Cloudflare's TURN service, which calls need behind strict NATs" },
      'allow-open-turn': {
        help: 'Allow --turn on an open edge, where strangers can run up your bill',
      },
    },
    async run([folder], values) {
      const { deploy } = await import('./deploy/deploy.ts')
      return deploy(new Project('.'), folder, {
        isDryRun: values['dry-run'] ?? false,
        isTemporary: values.temporary ?? false,
        withTurn: values.turn ?? false,
        allowsTurnOnOpenEdge: values['allow-open-turn'] ?? false,
      })
    },
  }),
  serve: command({
    summary: 'Run your site, its functions and the edge on your own server (experimental)',
    args: '[folder]',
    details:
      'This command is experimental: any release may change it, or the format of its data folder.\n' +
      'Name the folder of a built site, or let Vite build it. Settings and secrets come from wrangler.toml, then from\n' +
      'settings.env in the data folder, then from the environment.',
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
    async run([folder], values) {
      const { serve } = await import('./serve/serve.ts')
      return serve(new Project('.'), folder, values)
    },
  }),
  assets: command({
    summary: "Copy the dashboard into your own Worker's static assets",
    args: '<folder>',
    details:
      'You need this only if you run wrangler yourself. dev, deploy and serve do it for you.',
    options: {},
    async run([folder]) {
      const { assets } = await import('./worker/assets.ts')
      return assets(folder)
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
  wrangler: {
    summary: "Run Cloudflare's wrangler, also if your app does not have it installed",
    async run(_, args) {
      const { runWrangler } = await import('./deploy/wrangler.ts')
      process.exitCode = runWrangler(new Project('.'), args, 'inherit').status ?? 1
    },
  },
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
