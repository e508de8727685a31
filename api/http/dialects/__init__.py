"""What the v2 routes do differently for the clients of each REST proxy (`http.proxy.dialect`)."""
