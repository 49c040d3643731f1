// The routes of an application's `partyserver` classes, for unmodified partysocket clients.
// docs/compat/parties.md explains how to use them. Only the bindings in `edge({ parties })` are
// served. We do not use partyserver's own router, because it serves every binding and would expose
// the edge's own objects.
//
// URLs name such a class by its binding in kebab case, in the parameter `server`.

import * as v from 'valibot'
import { userJson } from '../../../../protocol/core/access/access.ts'
import { setSocketCaller } from '../../../../protocol/core/access/socket-caller.ts'
import { DEFAULT_NETWORK } from '../../../../protocol/core/base/names.ts'
import type { CompatClient, EdgeContext, EdgeFeature, Routes } from '../../../core/feature.ts'
import { isUpgrade, Misconfigured, refuse } from '../../../core/refusal.ts'
import { route } from '../../../core/route.ts'
import * as s from '../../../core/schema.ts'
import {
  COMPAT_QUERY,
  type CompatObjects,
  translateFullResponse,
  UPGRADE_RESPONSE,
} from '../../../core/sockets.ts'
import { readBody } from '../../../rate-limit/read-body.ts'

/** The application reads `{ userId, claims }` from this query parameter. */
const USER_PARAMETER = 'waypostUser'
/** partyserver trusts these headers, and passes `x-partykit-props` to `onStart`. */
const ROUTER_HEADERS = ['x-partykit-props', 'x-partykit-room', 'x-partykit-jurisdiction']

export const parties: EdgeFeature = {
  name: 'parties',
  configure(classByBinding) {
    const bindings = Object.keys(classByBinding as object)
    return { ...parties, routes: partyRoutes(bindings) }
  },
}

function partyRoutes(bindings: readonly string[]): Routes {
  const bindingByParty = new Map(bindings.map((binding) => [toPartyName(binding), binding]))
  const party = route({
    summary: "Reach a room of the application's partyserver class",
    access: {
      roomToAuthorize: (c) => `parties/${c.req.valid('param').server}/${partyObjectName(c)}`,
      allowsForeignTokenParam: true,
    },
    network: () => DEFAULT_NETWORK,
    priority: 'normal',
    path: {
      server: s.described('The binding of the class, in kebab case', v.string()),
      room: s.roomName,
    },
    query: { token: COMPAT_QUERY.token },
    responses: { 101: UPGRADE_RESPONSE, 200: { description: "The application's answer" } },
    errors: { 400: ['bad-name'], 403: ['not-allowed', 'blacklisted'], 404: ['not-found'] },
    refusalStyle: 'close',
    handler: (c) => passToParty(c, c.req.valid('param').server, bindingByParty),
  })

  // The wildcard also matches the room's path without any suffix.
  const methods = ['GET', 'POST', 'PUT', 'DELETE']
  return Object.fromEntries(methods.map((method) => [`${method} /parties/:server/:room/*`, party]))
}

/**
 * Converts a binding to its name in URLs as partyserver does, so both `GameRoom` and `GAME_ROOM`
 * become `game-room`.
 */
function toPartyName(binding: string): string {
  const words = binding === binding.toUpperCase() ? binding : binding.replace(/(?!^)[A-Z]/g, '-$&')
  return words.toLowerCase().replaceAll('_', '-')
}

/**
 * partyserver names an object after the undecoded path segment. We do the same, so that objects
 * find the data that they already stored.
 */
function partyObjectName(c: EdgeContext): string {
  const [_empty, _parties, _party, room = ''] = new URL(c.req.url).pathname.split('/')
  return room
}

async function passToParty(
  c: EdgeContext,
  party: string,
  bindingByParty: ReadonlyMap<string, string>,
): Promise<Response> {
  const binding = bindingByParty.get(party)
  if (binding === undefined) {
    return refuse(
      c,
      404,
      'not-found',
      `unknown party; set the option party to ${[...bindingByParty.keys()].join(' or ')}`,
    )
  }

  const objects = Reflect.get(c.env, binding) as CompatObjects | undefined
  if (objects === undefined) {
    throw new Misconfigured(
      `add the Durable Object binding ${binding} to your wrangler configuration`,
    )
  }

  // We read the body here instead of streaming it to the object. `readBody` limits slow uploads,
  // and keeps them from counting towards the limit on requests in flight while they arrive.
  const body = c.req.raw.body === null ? null : await readBody(c)
  if (body instanceof Response) {
    return body
  }

  // `slice` gives the bytes a buffer of their own, as the type of a request's body demands.
  const buffered = body === null ? c.req.raw : new Request(c.req.raw, { body: body.slice() })

  // The middleware has admitted the client to the room that `roomToAuthorize` named.
  const admitted = c.get('compat')
  const object = objects.getByName(partyObjectName(c))
  const response = await object.fetch(partyRequest(buffered, party, admitted))

  // An object that has no room for another socket says so with a status of its own.
  return isUpgrade(c.req.raw) ? translateFullResponse(c, response) : response
}

/** Returns the request for the object, with the caller's details as the edge has verified them. */
function partyRequest(
  original: Request,
  party: string,
  { socketCaller, access }: CompatClient,
): Request {
  const url = new URL(original.url)
  setSocketCaller(url, socketCaller)

  if (access === undefined) {
    url.searchParams.delete(USER_PARAMETER)
  } else {
    url.searchParams.set(USER_PARAMETER, userJson(access))
  }

  const request = new Request(url, original)
  for (const name of ROUTER_HEADERS) {
    request.headers.delete(name)
  }

  request.headers.set('x-partykit-namespace', party)
  return request
}
