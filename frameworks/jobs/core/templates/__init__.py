"""Supply the endpoints that job templates use. The agents render the templates."""
