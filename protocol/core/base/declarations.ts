// The interfaces in which an application declares its own types, and what the API derives from
// them. They are here because a server needs them too, and has none of the browser's types.

/**
 * The claims that your server puts into tokens. Declare your own fields to type them there, and in
 * `peer.claims`. If a field is required, your login handler must give `claims`, and
 * `waypost.claims` is always defined.
 *
 * @example
 * declare module 'waypost' {
 *   interface Claims { role: 'teacher' | 'student' }
 * }
 */
// biome-ignore lint/suspicious/noEmptyInterface: applications add the fields
export interface Claims {}

/**
 * What each peer shows to the others. Declare its fields once, and they are known wherever a
 * presence appears. `waypost.room()` then needs an initial value for each required field. A room of
 * another kind can have its own type, as in `waypost.room<Player>('game', { presence })`.
 *
 * In `peer.presence` every field is optional, because a peer may show no presence. Types do not
 * check what arrives, so a dishonest peer can send anything.
 *
 * @example
 * declare module 'waypost' {
 *   interface Presence { name: string; cursor?: { x: number; y: number } }
 * }
 */
// biome-ignore lint/suspicious/noEmptyInterface: applications add the fields
export interface Presence {}

/**
 * Your channels by name, each with the type of its messages. Declare a channel for requests as a
 * function from the request to the reply. The names apply to rooms, mail and your server alike.
 *
 * Once you have declared a channel, any other name is a compile error. A library can still open a
 * channel of its own by giving the type, as in `room.channel<Move>('chess')`. To check what
 * arrives, pass a `schema` as well.
 *
 * @example
 * declare module 'waypost' {
 *   interface Channels {
 *     chat: string
 *     sum: (numbers: number[]) => number
 *   }
 * }
 */
// biome-ignore lint/suspicious/noEmptyInterface: applications add the fields
export interface Channels {}

/**
 * Declare `required: true` if every token of your app names a user, as those from a login handler
 * do. `userId` is then a `string` for everyone in a room, and for a document's peers. Elsewhere it
 * stays optional, because a peer can reach you there before the edge has named its user.
 *
 * If your `Claims` have a required field, a room's `self` then has `claims` too. Those of its
 * `peers` stay optional, because your server is among them and has none.
 *
 * @example
 * declare module 'waypost' {
 *   interface Logins { required: true }
 * }
 */
// biome-ignore lint/suspicious/noEmptyInterface: applications add the fields
export interface Logins {}

/** An object with arbitrary fields. */
export type Fields = Record<string, unknown>

// ---- types derived from `Claims`, `Presence` and `Logins` ---------------------------------------
//
// `keyof Presence extends never` is true if the application has not declared any field.

/** Your `Claims`, or any fields if you have declared none. */
export type DeclaredClaims = keyof Claims extends never ? Fields : Claims

/** Your `Presence`, or any fields if you have declared none. */
export type DeclaredPresence = keyof Presence extends never ? Fields : Presence

/**
 * The `presence` option of `waypost.room()`. If you have declared a `Presence`, the option is
 * checked against the room's presence type. Otherwise that type is inferred from the option.
 */
export type InitialPresence<Value> = keyof Presence extends never ? Value : NotInferred<Value>

/** Works like `NoInfer`, but does not appear in the compiler's errors. */
type NotInferred<Value> = [Value] extends [infer Same] ? Same : never

/**
 * A presence in which every field is optional. Without `& object`, TypeScript would reject a value
 * that has none of these fields, such as the presence of a room with its own type.
 */
export type PartialPresence<Value> = Partial<Value> & object

/** A presence from any room, including one that has its own presence type. */
export type AnyPresence = keyof Presence extends never ? Fields : PartialPresence<Presence>

/** Makes `userId` a `string` if you have declared that `Logins` are required. */
export type DeclaredUser = Logins extends { required: true } ? { readonly userId: string } : unknown

/** The `claims` of a login, which are required if your `Claims` have a required field. */
export type LoginClaims =
  Partial<DeclaredClaims> extends DeclaredClaims
    ? { readonly claims?: Readonly<DeclaredClaims> | undefined }
    : { readonly claims: Readonly<DeclaredClaims> }

/** What every token says about its user, if you have declared that `Logins` are required. */
export type DeclaredLogin = Logins extends { required: true } ? DeclaredUser & LoginClaims : unknown

// ---- types derived from `Channels` --------------------------------------------------------------
//
// Methods such as `channel()` have a type parameter `Name`, whose default is `never`:
//
//   room.channel('chat')         `Name` is inferred as 'chat', and is looked up in `Channels`.
//   room.channel<Move>('chess')  Nothing is inferred, so `Name` stays `never`.
//
// `[Name] extends [never]` detects the second form. The test only works with the brackets.

/** A name in your `Channels`, or any string if you have declared none. */
export type ChannelName = keyof Channels extends never ? string : keyof Channels & string

/** A channel's name as an argument. Any string is allowed if the call gives the message type. */
export type NameArgument<Name> = [Name] extends [never] ? string : Name

/** The type of the messages on the named channel, or `Otherwise` if it is not declared. */
export type DeclaredMessage<Name, Otherwise = unknown> = [Name] extends [never]
  ? Otherwise
  : Name extends keyof Channels
    ? MessageOn<Name>
    : Otherwise

/** The type of the replies on the named channel, or `Otherwise` if it is not declared. */
export type DeclaredReply<Name, Otherwise = unknown> = [Name] extends [never]
  ? Otherwise
  : Name extends keyof Channels
    ? ReplyOn<Name>
    : Otherwise

/** If the channel is declared as a function, its messages are that function's argument. */
type MessageOn<Name extends keyof Channels> = Channels[Name] extends (
  request: infer Request,
) => unknown
  ? Request
  : Channels[Name]

/** If the channel is declared as a function, its replies are that function's result. */
type ReplyOn<Name extends keyof Channels> = Channels[Name] extends (request: never) => infer Reply
  ? Awaited<Reply>
  : unknown
