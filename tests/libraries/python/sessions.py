"""Sessions: a returning visitor is recognized, a different one is not, and an ended session is forgotten."""

import flask
import flask_session
from django.contrib.sessions.backends.cache import SessionStore

from features import equal, feature, until


@feature('Django sessions')
def django_sessions(_):
    session = SessionStore()
    session['user'] = 'ann'
    session.save()
    first = session.session_key
    equal(SessionStore(first).get('user'), 'ann')
    session.cycle_key()
    equal((SessionStore(session.session_key).get('user'), SessionStore(first).get('user')), ('ann', None))
    session.set_expiry(1)
    session.save()
    until('a session expires', lambda: SessionStore(session.session_key).get('user') is None)
    other = SessionStore()
    other['user'] = 'bob'
    other.save()
    other.flush()
    equal(other.get('user'), None)


@feature('Flask-Session')
def flask_sessions(server):
    app = flask.Flask('sessions')
    app.config.update(SESSION_TYPE='redis', SESSION_REDIS=server.client(), SESSION_KEY_PREFIX=server.prefix)
    flask_session.Session(app)

    @app.route('/login/<user>')
    def login(user):
        flask.session['user'] = user
        return user

    @app.route('/logout')
    def logout():
        flask.session.clear()
        return ''

    @app.route('/')
    def who():
        return flask.session.get('user', 'nobody')

    ann, bob = app.test_client(), app.test_client()
    ann.get('/login/ann')
    equal((ann.get('/').text, bob.get('/').text), ('ann', 'nobody'))
    bob.get('/login/bob')
    ann.get('/logout')
    equal((ann.get('/').text, bob.get('/').text), ('nobody', 'bob'))
