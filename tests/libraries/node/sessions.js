/** Sessions: a returning visitor is recognized, a different one is not, and an ended session is forgotten. */
const { deepEqual } = require('node:assert/strict');
const { registerHooks } = require('node:module');

// connect-redis exports itself only for `import`, which ignores NODE_PATH.
registerHooks({
  resolve: (name, context, next) => next(name, name === 'connect-redis' ? { conditions: ['import'] } : context),
});
const { RedisStore } = require('connect-redis');
const express = require('express');
const session = require('express-session');
const { createClient, createCluster } = require('redis');
const { feature, serve } = require('./features');

feature('connect-redis', async (server) => {
  const client = server.isCluster ? createCluster(server.clusterOptions()) : createClient(server.options());
  await client.connect();
  const store = new RedisStore({ client, prefix: server.prefix });
  const application = express();
  application.use(session({ store, secret: 'a test', resave: false, saveUninitialized: false }));
  application.get('/login/:user', (request, response) => {
    request.session.user = request.params.user;
    response.end();
  });
  application.get('/logout', (request, response) => {
    request.session.destroy((error) => response.end(String(error ?? '')));
  });
  application.get('/', (request, response) => response.end(request.session.user ?? 'nobody'));
  const address = await serve(application);

  const login = async (user) => (await fetch(`${address}/login/${user}`)).headers.get('set-cookie').split(';')[0];
  const read = async (cookie, page = '') => (await fetch(`${address}/${page}`, { headers: { cookie } })).text();
  const [ann, bob] = [await login('ann'), await login('bob')];
  deepEqual([await read(ann), await read(bob), await read('')], ['ann', 'bob', 'nobody']);
  deepEqual([await read(ann, 'logout'), await read(ann), await read(bob)], ['', 'nobody', 'bob']);
});
