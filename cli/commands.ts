// The commands of `waypost`. Each declares its arguments and options once, and both its parser and
// its `--help` page are built from that. A command loads its code only when it runs.

import { extname } from 'node:path'
import { parseArgs } from 'node:util'
import { CommandError } from './command-error.ts'
import { EXAMPLES } from './examples.ts'
import { Project } from './project.ts'

export interface Command {
  readonly summary: string
  run(name: string, args: string[]): Promise<void> | void
}

/** An option takes a value if its definition names one. */
type Option = readonly [help: string, value?: string]
type Values<Options> = {
  readonly [Name in keyof Options]?: Options[Name] extends readonly [string, string]
    ? string
    : boolean
}

interface Definition<Options> {
  readonly summary: string
  /** The positional arguments, such as `<url> [file]`. */
  readonly args: string
  readonly details: string
  readonly options: Options
  run(args: readonly string[], values: Values<Options>): Promise<void> | void
}

function command<const Options extends Record<string, Option>>(
  definition: Definition<Options>,
): Command {
  const { summary, args: usage, details, options } = definition
  const entries = Object.entries<Option>({ ...options, help: ['Show this page'] })
  const types = entries.map(([name, [, value]]) => [name, { type: value ? 'string' : 'boolean' }])
  const lines = entries.map(
    ([name, [help, value = '']]) => `${`  --${name} ${value}`.padEnd(22)} ${help}\n`,
  )

  return {
    summary,
    run(name, args) {
      if (args.includes('--help') || args.includes('-h')) {
        const page = `Usage: npx waypost ${name} ${usage} [options]\n\n${summary}.\n${details}\n\n${lines.join('')}`
        process.stdout.write(page)
        return
      }

      const { positionals, values } = parseArgs({
        args,
        options: Object.fromEntries(types),
        allowPositionals: true,
      })

      const extra = positionals[usage.split(' ').length]
      if (extra !== undefined) {
        throw new CommandError(`Unexpected argument "${extra}".`, helpHint(name))
      }

      return definition.run(positionals, values as Values<Options>)
    },
  }
}

export const helpHint = (name: string) =>
  `\`npx waypost ${name} --help\` lists its arguments and options.`

/**
 * Imports a feature's module. The path is computed, so that this file still compiles if the feature
 * is deleted.
 */
const importFeature = (path: string) => import(`${path}${extname(import.meta.url)}`)

const NEEDS_ADMIN =
  'It needs ADMIN_TOKEN in the environment. For a local edge, it reads the token from .dev.vars.'
const PEER_EXIT_MS = 5_000

export const COMMANDS: Readonly<Record<string, Command>> = {
  init: command({
    summary: 'Create a small working app',
    args: '[folder]',
    details: `The examples are ${EXAMPLES.join(', ')}.`,
    options: {
      example: ['Start from this example. Default: chat', '<name>'],
      react: ['The same as --example chat-react'],
    },
    run: async ([folder = '.'], { react, example = react ? 'chat-react' : 'chat' }) =>
      (await import('./init.ts')).init(new Project(folder), example),
  }),
  dev: command({
    summary: 'Run your site, its functions and the edge on this machine',
    args: '[folder]',
    details:
      'Vite serves your sources. With the folder of a built site, it is served as a deployment would serve it.',
    options: {
      port: ['The port of your app, or of the edge if there is no app', '<number>'],
      'edge-port': [
        'The port of the edge behind Vite. Default: the first free one from 8787',
        '<number>',
      ],
      host: ['Let other devices on your network open the app'],
      cloud: [
        'Imitate Cloudflare, with short-lived isolates, evictions, quotas and billing meters',
      ],
    },
    run: async ([folder], { port, 'edge-port': edgePort, cloud = false, host = false }) =>
      (await import('./dev.ts')).dev(new Project('.'), {
        folder,
        port: portOf(port),
        edgePort: portOf(edgePort),
        isCloud: cloud,
        isShared: host,
      }),
  }),
  deploy: command({
    summary: 'Deploy your site, its functions and the edge to your Cloudflare account',
    args: '[folder]',
    details: 'Name the folder of a site that you have built, or let Vite build it.',
    options: {
      'dry-run': ['Build and check everything, but upload nothing'],
      temporary: ["Try it without an account, in a temporary one. This accepts Cloudflare's terms"],
      turn: ["Set up Cloudflare's TURN service, which calls need behind strict NATs"],
      'allow-open-turn': ['Allow --turn on an open edge, where strangers can run up your bill'],
    },
    run: async ([folder], values) =>
      (await import('./deploy.ts')).deploy(new Project('.'), folder, {
        isDryRun: values['dry-run'] ?? false,
        isTemporary: values.temporary ?? false,
        withTurn: values.turn ?? false,
        allowsOpenTurn: values['allow-open-turn'] ?? false,
      }),
  }),
  serve: command({
    summary: 'Run your site, its functions and the edge on a server of your own',
    args: '[folder]',
    details:
      'Name the folder of a built site, or let Vite build it. Settings and secrets come from wrangler.toml, then from\n' +
      'settings.env in the data folder, then from the environment. workerd calls its storage and clusters experimental.',
    options: {
      listen: ['Where to accept HTTP, such as *:8080. Default: 127.0.0.1:8787', '<address>'],
      data: ['Where to store data and secrets. Default: .waypost/serve', '<folder>'],
      proxy: [
        'Trust X-Forwarded-For and X-Forwarded-Proto from these IP addresses or ranges',
        '<list>',
      ],
      cluster: ['Join the cluster in this bucket, such as s3://my-bucket/waypost', '<bucket>'],
      node: [
        'The private address at which other nodes reach this one, such as 10.0.0.1:7000',
        '<address>',
      ],
    },
    run: async ([folder], values) =>
      (await import('./serve.ts')).serve(new Project('.'), folder, values),
  }),
  assets: command({
    summary: "Copy the dashboard into your own Worker's static assets",
    args: '<folder>',
    details:
      'You need this only if you run wrangler yourself. dev, deploy and serve do it for you.',
    options: {},
    run: async ([folder]) => (await import('./assets.ts')).assets(folder),
  }),
  doctor: command({
    summary: 'Diagnose why peers do not connect',
    args: '[url]',
    details:
      'The default URL is http://localhost:8787. To send messages through a closed edge, it needs either a token\n' +
      "in WAYPOST_TOKEN, or the edge's TOKEN_SECRET. For a local edge, it reads TOKEN_SECRET from .dev.vars.",
    options: {
      network: ['The network to test. Default: default', '<name>'],
      room: ['The room to test, if the token allows only some. Default: a new one', '<name>'],
      deployed: ['Also check latency, caching and the metrics of the last day against their goals'],
    },
    run: async ([url], { deployed, ...where }) =>
      deployed
        ? (await import('./doctor-deployed.ts')).doctorDeployed(url, where)
        : (await import('./doctor.ts')).doctor(url ?? 'http://localhost:8787', where),
  }),
  drain: command({
    summary: "Send an edge's clients to their next edge",
    args: '<url>',
    details: NEEDS_ADMIN,
    options: { undo: ['Let the clients return'] },
    run: async ([url], { undo = false }) => (await import('./drain.ts')).drain(url, undo),
  }),
  backup: command({
    summary: 'Save everything that an edge stores to a file',
    args: '<url> <file>',
    details: NEEDS_ADMIN,
    options: { network: ['Save only this network', '<name>'] },
    run: async ([url, file], { network }) =>
      (await importFeature('./admin/recovery/index')).backup(url, file, network),
  }),
  restore: command({
    summary: 'Write a backup into an edge, or roll its storage back',
    args: '<url> [file]',
    details: NEEDS_ADMIN,
    options: {
      replace: ['Also overwrite objects that have data'],
      at: [
        'Instead of a file, roll back to a time in the last 30 days, such as 2026-12-24T18:30Z',
        '<time>',
      ],
      network: ['Restore only this network', '<name>'],
      only: ['Restore only this store, named by its binding in wrangler.toml', '<store>'],
    },
    run: async ([url, file], values) =>
      (await importFeature('./admin/recovery/index')).restore(url, file, values),
  }),
  drill: command({
    summary: 'Test backup and restore on a temporary network',
    args: '<url>',
    details: NEEDS_ADMIN,
    options: { count: ['How many items to store. Default: 10000', '<number>'] },
    run: async ([url], { count }) =>
      (await importFeature('./admin/recovery/index')).drill(url, count),
  }),
  peer: {
    summary: 'Run an always-on peer',
    async run(_, args) {
      process.exitCode = await (await importFeature('./node/index')).runPeerCommand(args)

      // The process normally exits by itself. The timer ends it if a socket is still waiting for an
      // unresponsive edge.
      await new Promise((resolve) => setTimeout(resolve, PEER_EXIT_MS).unref())
    },
  },
  wrangler: {
    summary: "Run Cloudflare's wrangler, also if your app does not have it installed",
    async run(_, args) {
      process.exitCode =
        (await import('./deploy.ts')).wrangler(new Project('.'), args, 'inherit').status ?? 1
    },
  },
}

function portOf(text: string | undefined): number | undefined {
  if (text === undefined) {
    return undefined
  }

  const port = Number(text)
  if (Number.isInteger(port) && port > 0 && port < 65_536) {
    return port
  }

  throw new CommandError(`"${text}" is not a port.`, 'Ports are numbers from 1 to 65535.')
}
