/** The adapters satisfy the types of the packages that they are for. */
import fastifySession from '@fastify/session'
import { connect } from 'coterie/client'
import { CoterieRateLimitStore } from 'coterie/express-rate-limit'
import { createSessionStore } from 'coterie/express-session'
import { CoterieKeyv } from 'coterie/keyv'
import { rateLimit } from 'express-rate-limit'
import session from 'express-session'
import fastify from 'fastify'
import Keyv from 'keyv'
import Keyv6 from 'keyv6'

const db = await connect<string, { name: string }>(['127.0.0.1:7000'], { valueEncoding: 'json' })
const store = createSessionStore(session, db)
store.length((_error, length) => length?.toFixed())
export const expires: Date | null | undefined = (await store.get((await store.ids())[0]!))?.cookie.expires
session({ store, secret: 'test' })
fastify().register(fastifySession, { store: createSessionStore(fastifySession, db), secret: 'test' })
rateLimit({ store: new CoterieRateLimitStore(db) })
export const caches = [new Keyv(new CoterieKeyv(db)), new Keyv({ store: new CoterieKeyv(db) })]
export const caches6 = [new Keyv6(new CoterieKeyv(db)), new Keyv6({ store: new CoterieKeyv(db) })]
